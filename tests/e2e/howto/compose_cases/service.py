"""Small services for test_compose_cases.py. The argument names the function that handles a request, or a worker."""

import functools
import os
import signal
import socket
import sys
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import urlopen


def call(host="api", timeout=2):
    urlopen(f"http://{host}:8000/", timeout=timeout).close()


def api():
    pass


def hooked_api():
    Path("/dev/shm/ready").read_text()


def web():
    call()


def eager_web():
    """It also calls api when it starts."""
    call()


def sticky_web():
    call(max(socket.gethostbyname_ex("api")[2]), timeout=None)


def caching_web():
    cached_call(time.monotonic() // 6)


def warm_web():
    """Call nothing until 15 s after the test has observed the project."""
    if os.path.exists("observed") and time.time() > os.path.getmtime("observed") + 15:
        call()


@functools.cache
def cached_call(_):
    call()


def delaying_web():
    threading.Timer(600, call).start()


def fragile_web():
    try:
        call()
    except OSError as error:
        print(f"fatal: {error}", flush=True)
        os._exit(3)


def unlucky_web():
    """Stay broken until a restart, but only after the first failure since the first success."""
    if "IS_STUCK" in os.environ:
        raise OSError("stuck")
    try:
        call()
        Path("has-worked").touch()
    except OSError:
        if Path("has-worked").exists():
            Path("was-stuck").touch(exist_ok=False)
            os.environ["IS_STUCK"] = "yes"
        raise


def authenticating_web():
    try:
        call()
    except OSError:
        raise PermissionError from None


def banking_web():
    key = time.time_ns()
    for name in ("debits", "credits"):
        time.sleep(0.5 if name == "credits" else 0)
        with open(name, "a") as file:
            print(key, file=file)


def chatty_web():
    for _ in range(5):
        call()


def retrying_web():
    """Give up after 12 s."""
    for _ in range(6):
        with suppress(TimeoutError):
            return call()
    raise TimeoutError


def queueing_web():
    with open("jobs", "a") as file:
        print("job", file=file)


def worker(timeout):
    while True:
        with suppress(OSError):
            call(timeout=float(timeout) or None)
        time.sleep(0.2)


def slow_worker(start_s):
    time.sleep(float(start_s))
    while True:
        with suppress(OSError):
            call()
            Path("done").write_text(Path("jobs").read_text())
        time.sleep(0.2)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        try:
            ROLE()
        except OSError as error:
            self.send_error(401 if isinstance(error, PermissionError) else 503, repr(error))
            return
        self.send_response(200)
        self.end_headers()


ROLE = globals()[sys.argv[1]]
if ROLE is eager_web:
    call()
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
if sys.argv[2:]:
    ROLE(*sys.argv[2:])
ThreadingHTTPServer.request_queue_size = 100
ThreadingHTTPServer(("", 8000), Handler).serve_forever()
