"""Writes to the services of test/package/systemd/volume-stack.ts through any host that responds, and prints `SERVICE N`
for each acknowledged write. A line on stdin pauses that, and prints `checked` with what is lost or damaged, in JSON.

Usage: volume-clients.py DIRECTORY PASSWORD ADDRESS...
"""
import itertools, json, os, subprocess, sys, threading, time, urllib.request

import pymysql

directory, password, *addresses = sys.argv[1:]
TIMEOUT_S = 3
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def git(*args, timeout=8):
    env = {"PATH": os.environ["PATH"], "GIT_TERMINAL_PROMPT": "0", "EMAIL": "dev@example.com", "HOME": directory}
    command = ["git", "-C", directory, "-c", "user.name=dev", *args]
    return subprocess.run(command, env=env, timeout=timeout, check=True, capture_output=True, text=True).stdout


def sql(address, *statements, timeout=TIMEOUT_S):
    login = dict(user="shop", password=password, database="shop", autocommit=True)
    with pymysql.connect(host=address, connect_timeout=TIMEOUT_S, read_timeout=timeout, **login) as db, db.cursor() as cursor:
        for statement in statements:
            cursor.execute(statement)
        return cursor.fetchall()


def http(address, port, path, data=None):
    return opener.open(f"http://{address}:{port}/{path}", data, TIMEOUT_S).read().decode()


def remote(address):
    return f"http://dev:{password}@{address}:3000/dev/notes.git"


def push(address, n):
    with open(f"{directory}/file", "wb") as file:
        file.write(os.urandom(20_000))
    git("add", "file")
    git("commit", "--message", str(n))
    git("push", remote(address), "HEAD:refs/heads/main")


def stored_pushes(address):
    git("fetch", "--force", remote(address), "main:refs/remotes/served", timeout=60)
    return [int(line) for line in git("log", "--format=%s", "served").split()], "ok"


def stored_rows(address):
    status = sql(address, "CHECK TABLE orders", timeout=60)
    return [n for (n,) in sql(address, "SELECT n FROM orders")], " ".join({row[3] for row in status}).lower()


TABLE = "CREATE TABLE IF NOT EXISTS orders (n INT PRIMARY KEY, note BLOB)"
# For each service: how to write N, and how to read all that it has, with the result of its own check.
SERVICES = {
    "mariadb": (lambda at, n: sql(at, TABLE, f"INSERT INTO orders VALUES ({n}, REPEAT('x', 2000))"), stored_rows),
    "web": (lambda at, n: http(at, 8081, f"web/{n}", b""), lambda at: json.loads(http(at, 8082, "web"))),
    "worker": (lambda at, n: http(at, 8082, f"worker/{n}", b""), lambda at: json.loads(http(at, 8081, "worker"))),
    "gitea": (push, stored_pushes),
}
acknowledged = {name: set() for name in SERVICES}
busy = {name: threading.Lock() for name in SERVICES}
printing = threading.Lock()


def say(line):
    with printing:
        print(line, flush=True)


def write_forever(name):
    hosts = itertools.cycle(addresses)
    address = next(hosts)
    for n in itertools.count(1):
        with busy[name]:
            try:
                SERVICES[name][0](address, n)
                acknowledged[name].add(n)
                say(f"{name} {n}")
            except Exception:
                address = next(hosts)
        time.sleep(0.5 if name == "gitea" else 0.1)


def check(name):
    error = None
    with busy[name]:
        for address in addresses * 5:
            try:
                stored, verdict = SERVICES[name][1](address)
                return {"lost": sorted(acknowledged[name] - set(stored)), "check": verdict}
            except Exception as failure:
                error = failure
                time.sleep(1)
    return {"error": str(error)}


git("init")
for service in SERVICES:
    threading.Thread(target=write_forever, args=[service], daemon=True).start()
for _ in sys.stdin:
    say("checked " + json.dumps({name: check(name) for name in SERVICES}))
