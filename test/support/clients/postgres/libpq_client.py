"""Like psycopg_client.py, but calls libpq itself, and reconnects with PQreset."""

import os
import sys
from ctypes import CDLL, c_char_p, c_void_p

TUPLES_OK = 2

pq = CDLL("libpq.so.5")
pq.PQconnectdb.restype = pq.PQexec.restype = c_void_p
pq.PQgetvalue.restype = pq.PQerrorMessage.restype = c_char_p

connection = c_void_p(pq.PQconnectdb(os.environb[b"DATABASE_URL"]))
for _ in sys.stdin:
    result = c_void_p(pq.PQexec(connection, os.environb[b"SQL"]))
    if pq.PQresultStatus(result) == TUPLES_OK:
        print(pq.PQgetvalue(result, 0, 0).decode(), flush=True)
    else:
        print("failed", pq.PQerrorMessage(connection), flush=True)
        pq.PQreset(connection)
    pq.PQclear(result)
