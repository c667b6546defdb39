"""A news site. web stores an article, has it indexed by search, adds recommendations, and publishes an event."""

import contextlib
import json
import os
import socket
import threading
import time

import flask
import requests

MENDED = bool(os.environ.get("MENDED"))
TIMEOUT_S = 2
STREAM = json.dumps({"name": "events", "subjects": ["events"]})

app = flask.Flask(__name__)
connections = {}
has_stream = threading.Event()


def call(method, url):
    response = requests.request(method, url, timeout=TIMEOUT_S)
    response.raise_for_status()


def append(name, key):
    with open(name, "a") as file:
        print(key, file=file)


def connect():
    """Open a connection with NATS's text protocol, in which the server greets first."""
    connection = socket.create_connection(("mq", 4222), TIMEOUT_S)
    connection.recv(4096)
    connection.sendall(b'CONNECT {"verbose": false}\r\n')
    return connection


def request(subject, text):
    """Publish a message, and wait for JetStream's response."""
    with connect() as connection, connection.makefile() as lines:
        inbox = f"inbox.{time.time_ns()}"
        connection.sendall(f"SUB {inbox} 1\r\nPUB {subject} {inbox} {len(text)}\r\n{text}\r\n".encode())
        response = next((line for line in lines if line.startswith("{")), "error")
        if "error" in response:
            raise OSError(f"{subject} failed: {response}")


def publish(key):
    if not has_stream.is_set():
        request("$JS.API.STREAM.CREATE.events", STREAM)
        has_stream.set()
    if MENDED:
        request("events", key)
        return
    # All threads share one connection, which is only kept if it has worked.
    connection = connections.get("mq") or connect()
    try:
        connection.sendall(f"PUB events {len(key)}\r\n{key}\r\n".encode())
    except OSError:
        connections.clear()
        raise
    connections["mq"] = connection


@app.get("/")
def post_article():
    key = f"{time.time():.6f}"
    if MENDED:
        call("PUT", f"http://search:8000/index/{key}")
        append("articles", key)
    else:
        append("articles", key)
        time.sleep(0.2)
        try:
            call("PUT", f"http://search:8000/index/{key}")
        except OSError as error:
            print(f"the indexing failed: {error}", flush=True)
    with contextlib.suppress(OSError):
        call("GET", "http://recs:8000/recommendations")
    publish(key)
    return key


@app.get("/health")
def check_health():
    if not MENDED:
        call("GET", "http://recs:8000/recommendations")
    return "healthy"


@app.get("/recommendations")
def recommend():
    return "the weather"


@app.put("/index/<key>")
def index(key):
    append("indexed", key)
    return ""


def web():
    if not MENDED:
        call("GET", "http://recs:8000/recommendations")
    return app
