"""Keeps one host's ports busy until a file appears, then prints what happened as JSON; see maintenance-load.ts.

Usage: maintenance-client.py SETTINGS_JSON
"""
import http.client, json, os, socket, sys, threading, time

import redis

settings = json.loads(sys.argv[1])
TIMEOUT_S = 60
result = {"requests": [], "writers": [], "probes": []}
threads = []


def now():
    return round(time.time() * 1000)


def running():
    return not os.path.exists(settings["stopFile"])


def start(work, *args):
    threads.append(threading.Thread(target=work, args=args))
    threads[-1].start()


def request(method, port, path, delay_s):
    record = {"name": f"{method} :{port}{path}", "count": 0, "failures": []}
    result["requests"].append(record)
    connection = http.client.HTTPConnection(socket.gethostname(), port, timeout=TIMEOUT_S)
    time.sleep(delay_s)
    while running():
        began = now()
        try:
            connection.request(method, path)
            response = connection.getresponse()
            response.read()
            if response.status != 200:
                raise OSError(f"status {response.status}")
        except (OSError, http.client.HTTPException) as error:
            record["failures"].append({"from": began, "to": now(), "error": repr(error)})
            connection.close()
        record["count"] += 1
        time.sleep(0.05)


def connect(database, address, user, timeout_s=TIMEOUT_S):
    """Unlike the client class, a connection never retries, so every closed one shows."""
    host, port = address.rsplit(":", 1)
    return redis.Connection(host, int(port), username=user, password=database["password"], socket_timeout=timeout_s)


def ask(connection, *command):
    connection.send_command(*command)
    return connection.read_response()


def write(database):
    """Adds numbered members to a set over one connection, and leaves a second one idle."""
    record = {"database": database["name"], "acknowledged": [], "failures": [], "pauseMs": 0}
    busy, idle = (connect(database, f"127.0.0.1:{database['port']}", database["name"]) for _ in range(2))
    ask(idle, "PING")
    last, number, error = now(), 0, None
    while running():
        number += 1
        try:
            ask(busy, "SADD", settings["key"], number)
            record["acknowledged"].append(number)
            record["pauseMs"] = max(record["pauseMs"], now() - last)
            last = now()
            if error is not None:
                error["to"] = last
            error = None
        except redis.RedisError as caught:
            if error is None:
                error = {"from": last, "to": None, "count": 0, "error": repr(caught)}
                record["failures"].append(error)
            error["count"] += 1
            busy.disconnect()
        time.sleep(0.02)
    try:
        record["isIdleOpen"] = ask(idle, "PING") == b"PONG"
    except redis.RedisError:
        record["isIdleOpen"] = False
    result["writers"].append(record)


def probe(database, address):
    """Records the periods in which a replica acknowledges every write at its own port."""
    periods, period = [], None
    connection = connect(database, address, database["directUser"], timeout_s=1)
    while running():
        sent = now()
        try:
            ask(connection, "INCR", "probe")
            if period is None:
                period = {"from": now()}
                periods.append(period)
            period["to"] = sent
        except redis.RedisError as error:
            period = None
            if not isinstance(error, redis.ResponseError):
                connection.disconnect()
        time.sleep(0.05)
    result["probes"].append({"database": database["name"], "address": address, "periods": periods})


start(request, "GET", 8080, "/", 0)
start(request, "GET", 8080, "/health", 0)
for delay_s in (0, 2, 4):
    start(request, "POST", 8081, "/", delay_s)
for database in settings["databases"]:
    start(write, database)
    for address in database["replicas"]:
        start(probe, database, address)
for thread in threads:
    thread.join()
print(json.dumps(result))
