"""For each line of input, runs the statement in SQL at DATABASE_URL and prints its value, or "failed"."""

import os
import sys

import psycopg

connection = None
for _ in sys.stdin:
    try:
        if connection is None or connection.closed:
            connection = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)
        print(connection.execute(os.environ["SQL"]).fetchone()[0], flush=True)
    except psycopg.Error as error:
        print("failed", repr(error), flush=True)
