"""The poll's advertisements."""

import signal
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

with ThreadingHTTPServer(("", 8000), SimpleHTTPRequestHandler) as server:
    # At the stop signal, it finishes the running requests.
    server.daemon_threads = False
    signal.signal(signal.SIGINT, lambda *_: threading.Thread(target=server.shutdown).start())
    server.serve_forever()
