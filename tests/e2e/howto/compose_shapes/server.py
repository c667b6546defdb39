"""Serves HTTP at 8000 and 8001, a protocol in which the server speaks first at 9093, and a UDP echo at 8000."""

import os
import socket
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import BaseRequestHandler, ThreadingUDPServer
from threading import Thread

requests = Counter()


class Web(BaseHTTPRequestHandler):
    def do_GET(self):
        requests[self.path] += 1
        answers = {
            "/name": socket.gethostname(),
            "/colour": os.environ.get("COLOUR", "none"),
            "/addresses": f"{self.client_address[0]} {self.connection.getsockname()[0]}",
        }
        body = answers.get(self.path, "ok").encode()
        is_failing = self.path.startswith("/fails-once") and requests[self.path] == 1
        self.send_response(500 if is_failing else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Greeter(BaseRequestHandler):
    def handle(self):
        self.request.sendall(b"hello\n")


class Echo(BaseRequestHandler):
    def handle(self):
        datagram, server = self.request
        server.sendto(datagram, self.client_address)


Thread(target=ThreadingUDPServer(("", 8000), Echo).serve_forever).start()
for port, handler in ((9093, Greeter), (8001, Web), (8000, Web)):
    Thread(target=ThreadingHTTPServer(("", port), handler).serve_forever).start()
