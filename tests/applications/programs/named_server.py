"""Answers with the host's name if it can resolve a mesh name: `named_server.py NAME ADDRESS:PORT...`.

With `activated` for an address, it takes the socket of systemd. SIGHUP closes the sockets, and binds them again.
"""

import signal
import socket
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

REBIND_S = 0.2
SYSTEMD_SOCKET = 3


class Handler(BaseHTTPRequestHandler):
    def setup(self) -> None:
        print("connection", flush=True)
        super().setup()

    def do_GET(self) -> None:
        try:
            socket.gethostbyname(sys.argv[1])
            self.send_response_only(200)
        except OSError:
            self.send_response_only(500)
        name = socket.gethostname().encode()
        self.send_header("Content-Length", str(len(name)))
        self.end_headers()
        self.wfile.write(name)


def serve(address: str) -> ThreadingHTTPServer:
    server = ThreadingHTTPServer(("", 0), Handler, bind_and_activate=False)
    server.socket.close()
    if address == "activated":
        server.socket = socket.socket(fileno=SYSTEMD_SOCKET)
    else:
        host, _, port = address.partition(":")
        server.socket = socket.create_server((host, int(port)))
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    return server


if __name__ == "__main__":
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGHUP])
    while True:
        servers = list(map(serve, sys.argv[2:]))
        signal.sigwait([signal.SIGHUP])
        for running in servers:
            running.shutdown()
            running.server_close()
        time.sleep(REBIND_S)
