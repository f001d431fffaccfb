"""The programs of a small stack. The first argument selects one."""
import http.client, http.server as web, os, random, socket, socketserver, sys, threading, time

role, release = sys.argv[1], os.environ.get("RELEASE", "")
own = (os.environ.get("INSTANCE_ADDRESS", ""), int(os.environ["PORT"]))


def target(variable):
    host, port = os.environ[variable].rsplit(":", 1)
    return host, int(port)


def query(connection, line):
    connection.sendall(line.encode() + b"\n")
    reply = connection.makefile().readline().strip()
    assert reply, "the database closed the connection"
    return reply


class Database(socketserver.StreamRequestHandler):
    """Appends each line except `?` to a list, and returns the list."""
    rows = []

    def handle(self):
        for line in self.rfile:
            if line.strip() != b"?":
                self.rows.append(line.strip())
            self.wfile.write(b"rows:" + b",".join(self.rows) + b"\n")


class Api(web.BaseHTTPRequestHandler):
    """A POST takes seconds, and no load balancer would repeat it. SIGTERM ends all requests at once."""
    protocol_version = "HTTP/1.1"

    def respond(self, status, text):
        self.send_response(status)
        self.send_header("Content-Length", len(text))
        self.end_headers()
        self.wfile.write(text.encode())

    def do_GET(self):
        if self.path == "/rows":
            with socket.create_connection(target("DATABASE")) as connection:
                return self.respond(200, query(connection, "?"))
        forwarded = [",".join(self.headers.get_all(f"X-Forwarded-{name}", [])) for name in ("Proto", "For")]
        self.respond(200, " ".join(forwarded) if self.path == "/forwarded" else release)

    def do_POST(self):
        time.sleep(random.uniform(2, 5))
        self.do_GET()

    def log_message(self, *all):
        pass


class Proxy(Api):
    """Keeps its connection to the API open, and repeats no request."""
    upstream = None

    def do_GET(self):
        if self.path == "/health":
            return self.respond(200, "")
        self.upstream = self.upstream or http.client.HTTPConnection(*target("API"))
        self.upstream.request(self.command, self.path)
        response = self.upstream.getresponse()
        self.respond(response.status, response.read().decode())

    do_POST = do_GET


if role == "database":
    time.sleep(3)
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer(own, Database).serve_forever()
elif role == "migrate":
    query(socket.create_connection(target("DATABASE")), release)
    print("migrating to", release, flush=True)
    if release == "broken":
        sys.exit("no such table: " + os.environ["KEY"])
    while release.startswith("slow") and not os.path.exists(f"{os.environ['GATES']}/{release}"):
        time.sleep(0.1)
elif role == "work":
    query(socket.create_connection(target("DATABASE")), "?")
    threading.Event().wait()
else:
    web.ThreadingHTTPServer(own, {"api": Api, "proxy": Proxy}[role]).serve_forever()
