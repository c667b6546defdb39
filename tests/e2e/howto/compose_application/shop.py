"""An application that knows nothing of a mesh: web calls api, which stores an order that a worker completes."""

import socket
import sys
import time
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

import psycopg2

ROLE, TARGET = sys.argv[1:]


def connect():
    connection = psycopg2.connect(host=TARGET, user="postgres", connect_timeout=5)
    connection.autocommit = True
    return closing(connection)


def order():
    with connect() as connection, connection.cursor() as cursor:
        cursor.execute("INSERT INTO orders (item) VALUES ('marzipan') RETURNING id")
        key = cursor.fetchone()
        for _ in range(50):
            cursor.execute("SELECT item FROM orders WHERE id = %s AND done", key)
            if row := cursor.fetchone():
                return f"{row[0]} from {socket.gethostname()}\n".encode()
            time.sleep(0.1)
    raise TimeoutError("no worker has completed the order")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = order() if ROLE == "api" else urlopen(TARGET).read()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if ROLE == "migrate":
    # It connects at once, and never retries.
    with connect() as database:
        database.cursor().execute("CREATE TABLE IF NOT EXISTS orders (id serial, item text, done bool)")
elif ROLE == "worker":
    while True:
        with suppress(psycopg2.Error), connect() as database:
            while True:
                database.cursor().execute("UPDATE orders SET done = true WHERE done IS NULL")
                time.sleep(0.1)
        time.sleep(0.5)
else:
    # Some servers, such as Next.js, listen only on the address of their host name.
    host = socket.gethostname() if ROLE == "web" else ""
    ThreadingHTTPServer((host, 8000), Handler).serve_forever()
