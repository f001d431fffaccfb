"""A site with a WebSocket, and its clients. The first argument is `serve`, `websocket` or an HTTP method."""
import base64, hashlib, http.client, http.server as web, os, socket, ssl, sys, threading, time

role = sys.argv[1]


class Site(web.BaseHTTPRequestHandler):
    """Refuses other host names than HOSTS, as Django does. With BACK, it passes requests on to that address."""
    protocol_version, wbufsize, back = "HTTP/1.1", -1, None

    def do_GET(self):
        if self.headers.get("Upgrade") == "websocket":
            return self.echo()
        status, text = 200, os.environ.get("RELEASE", "").encode()
        if "HOSTS" in os.environ and self.headers.get("Host") not in os.environ["HOSTS"].split():
            status = 400
        elif "BACK" in os.environ and self.path == "/back":
            self.back = self.back or http.client.HTTPConnection(os.environ["BACK"])
            self.back.request(self.command, "/")
            response = self.back.getresponse()
            status, text = response.status, response.read()
        self.send_response(status)
        self.send_header("Content-Length", len(text))
        self.end_headers()
        self.wfile.write(text)

    do_POST = do_GET

    def echo(self):
        key = self.headers["Sec-WebSocket-Key"] + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
        self.send_response(101)
        self.send_header("Connection", "Upgrade")
        self.send_header("Upgrade", "websocket")
        self.send_header("Sec-WebSocket-Accept", base64.b64encode(hashlib.sha1(key.encode()).digest()).decode())
        self.end_headers()
        self.wfile.flush()
        while self.rfile.read(len(PING)):
            self.connection.sendall(PONG)
        self.close_connection = True

    def log_message(self, *all):
        pass


PING, PONG = b"\x89\x80\0\0\0\0", b"\x8a\0"


def connect(host, name):
    """`name` is a site's, or a port."""
    connection = http.client.HTTPConnection(f"{host}:{name}" if name.isdigit() else name)
    connection.auto_open = False
    connection.sock = socket.create_connection((host, int(name) if name.isdigit() else 443), 60)
    if not name.isdigit():
        connection.sock = TLS.wrap_socket(connection.sock, server_hostname=name)
    return connection


def send_requests(host, target, keeps):
    name, path = target.split("/")
    connection = None
    while True:
        try:
            connection = connection if keeps and connection and connection.sock else connect(host, name)
            connection.request(role, f"/{path}")
            with connection.getresponse() as response:
                response.read()
                outcome = response.status
        except Exception as error:
            connection, outcome = None, f"{host} {target} {time.strftime('%T')} {error!r}"
        os.write(1, f"{outcome}\n".encode())
        time.sleep(0.1)


def keep_websocket(host, target):
    name, path = target.split("/")
    peer = connect(host, name).sock
    upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: " + "A" * 22
    peer.sendall(f"GET /{path} HTTP/1.1\r\nHost: {name}\r\n{upgrade}==\r\n\r\n".encode())
    assert b" 101 " in peer.recv(4096)
    while True:
        peer.sendall(PING)
        assert peer.recv(len(PONG)) == PONG
        print("pong", flush=True)
        time.sleep(0.2)


if role == "serve":
    web.ThreadingHTTPServer.request_queue_size = 128
    web.ThreadingHTTPServer((os.environ.get("INSTANCE_ADDRESS", ""), int(os.environ["PORT"])), Site).serve_forever()
TLS = ssl.create_default_context(cafile="/srv/ca.pem")
TLS.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Test certificates have no key identifiers.
if role == "websocket":
    keep_websocket(*sys.argv[2:])
for arguments in [(host, one, keeps) for host in sys.argv[2].split(",") for one in sys.argv[3:] for keeps in (True, False)]:
    threading.Thread(target=send_requests, args=arguments).start()
