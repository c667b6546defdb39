"""An HTTP server that reads each response from PostgreSQL, on one pooled connection. It never repeats a query."""

import select
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2


class Pool:
    """Like the pool of node-postgres, it drops a connection that was closed while it was idle."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._connection = psycopg2.connect(sys.argv[1])

    def query(self, text: str) -> str:
        with self._lock:
            if self._connection.closed or select.select([self._connection], [], [], 0)[0]:
                print("reconnecting", flush=True)
                self._connection = psycopg2.connect(sys.argv[1])
            with self._connection, self._connection.cursor() as cursor:
                cursor.execute(text)
                return str(cursor.fetchone()[0])


POOL = Pool()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        # The query is slow, so that a connection that is cut at an arbitrary moment fails a request.
        body = POOL.query("select 'confidential-order', pg_sleep(0.1)").encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        pass


ThreadingHTTPServer(("", 3000), Handler).serve_forever()
