"""A poll. Each request asks PostgreSQL for the day, fetches an advertisement, and stores a vote in Redis."""

import contextlib
import functools
import os
import signal
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2
import redis

threads = ThreadPoolExecutor(100)
votes = redis.Redis("redis", socket_timeout=1.5)


def within(seconds, function, *arguments):
    """Call a function with a deadline. Unlike a socket's timeout, it also covers the lookup of a name."""
    return threads.submit(function, *arguments).result(seconds)


def with_retry(function, *arguments):
    """Call a function, and once more if it fails."""
    try:
        return within(1.5, function, *arguments)
    except (TimeoutError, redis.RedisError):
        return within(1.5, function, *arguments)


def connect():
    """Open a connection to the database."""
    connection = psycopg2.connect(host="db", user="postgres", sslmode="disable", connect_timeout=3)
    connection.autocommit = True
    return connection


def read_day(connection):
    """Return the day of the poll."""
    with connection.cursor() as cursor:
        cursor.execute("SELECT current_date")
        return cursor.fetchone()[0]


def fetch_advertisement():
    """Return a decoration for the page."""
    with urllib.request.urlopen("http://ads:8000/", timeout=1.5) as response:
        return response.read()


# Weakness 5, a client that never reconnects: the first connection is kept even when it is broken.
first_connection = functools.cache(connect)


def weak_vote(vote_id):
    """Count a vote, and return its day."""
    # Weakness 1, a missing timeout: this waits for ever.
    day = read_day(first_connection())
    # Weakness 2, an optional dependency that is fatal: without its decoration, the page fails.
    within(1.5, fetch_advertisement)
    # Weakness 4, a write that a retry doubles: the first attempt may have counted.
    with_retry(votes.hincrby, "votes", vote_id, 1)
    return day


def mended_vote(vote_id):
    """Do the same without the weaknesses."""
    day = within(2.5, lambda: read_day(connect()))
    with contextlib.suppress(OSError):
        within(1.5, fetch_advertisement)
    with_retry(votes.hset, "votes", vote_id, 1)
    return day


class Poll(BaseHTTPRequestHandler):
    """The only page."""

    def do_GET(self):
        """Acknowledge a vote with its ID."""
        vote = mended_vote if "--mended" in sys.argv else weak_vote
        vote_id = self.headers["Vote-ID"]
        try:
            day = vote(vote_id)
        except (OSError, psycopg2.Error, redis.RedisError) as error:
            self.send_error(503, type(error).__name__)
            return
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{vote_id} counts for {day}\n".encode())


with ThreadingHTTPServer(("", 8000), Poll) as server:
    # At the stop signal, it finishes the running requests.
    server.daemon_threads = False
    signal.signal(signal.SIGINT, lambda *_: threads.submit(server.shutdown))
    server.serve_forever()
# Calls that have passed their deadline may still be running.
os._exit(0)
