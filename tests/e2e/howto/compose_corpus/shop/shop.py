"""A shop. web prices and stores an order, and queues its confirmation, which the worker gives to the mailer."""

import os
import select
import signal
import threading
import time
import uuid
from contextlib import closing

import flask
import psycopg2
import redis
import requests
from psycopg2 import extensions

MENDED = bool(os.environ.get("MENDED"))
TIMEOUT_S = 2
ITEMS = [f"item-{number}" for number in range(6)]
SCHEMA = """
    CREATE TABLE IF NOT EXISTS orders (id text, created timestamptz DEFAULT now());
    CREATE TABLE IF NOT EXISTS payments (id text, amount int)
"""

app = flask.Flask(__name__)
queue = redis.Redis("queue", socket_timeout=TIMEOUT_S, decode_responses=True)
has_schema = threading.Event()


def wait_with_timeout(connection):
    while (state := connection.poll()) != extensions.POLL_OK:
        readers, writers = ([connection], []) if state == extensions.POLL_READ else ([], [connection])
        if not any(select.select(readers, writers, [], TIMEOUT_S)):
            raise psycopg2.OperationalError("the database timed out")


extensions.set_wait_callback(wait_with_timeout)


def price(items):
    response = requests.get("http://prices:8000/price", params={"item": items}, timeout=TIMEOUT_S)
    response.raise_for_status()
    return int(response.text)


@app.get("/")
def order():
    key = uuid.uuid4().hex
    amount = price(ITEMS) if MENDED else sum(price([item]) for item in ITEMS)
    with closing(psycopg2.connect(host="db", user="postgres", sslmode="disable")) as connection:
        connection.autocommit = not MENDED
        cursor = connection.cursor()
        if not has_schema.is_set():
            cursor.execute(SCHEMA)
        cursor.execute("INSERT INTO orders (id) VALUES (%s)", [key])
        cursor.execute("INSERT INTO payments VALUES (%s, %s)", [key, amount])
        connection.commit()
    has_schema.set()
    queue.lpush("mails", key)
    return key


@app.get("/price")
def sum_prices():
    return str(3 * len(flask.request.args.getlist("item")))


@app.put("/mails/<key>")
def send_mail(key):
    with open("sent", "a") as sent:
        print(key, file=sent)
    return ""


def work():
    # A job stays in the second list until it is done.
    key = queue.lindex("sending", 0) or queue.brpoplpush("mails", "sending", timeout=1)
    if key:
        response = requests.put(f"http://mailer:8000/mails/{key}", timeout=TIMEOUT_S if MENDED else None)
        if MENDED:
            response.raise_for_status()
        queue.lrem("sending", 0, key)


if __name__ == "__main__":
    is_stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: is_stopping.set())
    while not is_stopping.is_set():
        try:
            work()
        except (redis.RedisError, requests.RequestException) as error:
            print(f"the job failed: {error}")
            time.sleep(0.5)
