"""Python's own HTTP server, which sends whatever its application writes: plain_http.py PORT."""

import socket
import struct
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit


class Handler(BaseHTTPRequestHandler):
    def serve(self):
        target = urlsplit(self.path)
        print(f"executed {parse_qs(target.query)['id'][0]}", flush=True)
        getattr(self, target.path.removeprefix("/"))()

    do_GET = do_POST = do_DELETE = serve

    def refuse(self):
        self.send_error(413)

    def refuse_and_linger(self):
        self.send_error(413)
        self.rfile.read()

    def progress(self):
        for status in (
            b"103 Early Hints",
            b"102 Processing",
            b"200 OK\r\nContent-Length: 0\r\nConnection: close",
        ):
            self.wfile.write(b"HTTP/1.1 %s\r\n\r\n" % status)

    def no_content(self):
        self.send_response(204)
        self.send_header("Content-Length", "2")
        self.end_headers()

    def abort(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"half")
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.rfile.close()
        self.connection.close()


ThreadingHTTPServer(("0.0.0.0", int(sys.argv[1])), Handler).serve_forever()
