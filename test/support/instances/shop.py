#!/usr/bin/python3
"""The application of the manual's Compose stack: `shop serve`, `shop work`, `shop migrate` or `shop invoices`."""
import os
import signal
import sys
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2
import redis

RELEASE = open("/release").read().strip()
# One of the stacks has PostgreSQL in a container, and passes its address and PGPASSWORD.
DATABASE_URL = os.environ.get("DATABASE_URL") or f"postgresql://postgres@{os.environ['POSTGRES']}"
queue = redis.from_url(os.environ["REDIS_URL"])


def sql(statement, *values):
    with closing(psycopg2.connect(DATABASE_URL)) as connection:
        with connection, connection.cursor() as cursor:
            cursor.execute(statement, values)
            return cursor.fetchall() if cursor.description else None


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/health":
            return self.reply("")
        [(orders, shipped)] = sql("select count(*), count(*) filter (where shipped) from orders")
        [(migrations,)] = sql("select string_agg(release, ',' order by release) from migrations")
        self.reply(f"release {RELEASE}, migrations {migrations}, orders {orders}, shipped {shipped}")

    def do_POST(self):
        [(order,)] = sql("insert into orders default values returning id")
        queue.lpush("orders", order)
        self.reply("")

    def reply(self, text):
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


def serve():
    if RELEASE == "crashing":
        sys.exit("the setting TEAPOT is missing")
    ThreadingHTTPServer(("", 8000), Api).serve_forever()


def work():
    stops = []
    signal.signal(signal.SIGTERM, lambda *_: stops.append(True))
    while not stops:
        if job := queue.brpop("orders", 1):
            sql("update orders set shipped = true where id = %s", int(job[1]))


def migrate():
    if RELEASE == "broken":
        sys.exit("column total does not exist")
    sql("create table if not exists orders (id serial, shipped boolean)")
    sql("create table if not exists migrations (release text)")
    sql("insert into migrations values (%s)", RELEASE)


def invoices():
    """Records the run. It waits for a failover of the database."""
    name = os.environ["INSTANCE_NAME"]
    for _ in range(40):
        try:
            sql("create table if not exists invoice_runs (name text primary key)")
            sql("insert into invoice_runs values (%s) on conflict do nothing", name)
            return print(f"{name} has sent the invoices of release {RELEASE}")
        except psycopg2.OperationalError:
            time.sleep(1)
    sys.exit("the database does not respond")


{"serve": serve, "work": work, "migrate": migrate, "invoices": invoices}[sys.argv[1]]()
