"""For how long an event loop computes without answering: `python -m bench.peers.probe PORT PATH PID`.

It repeats one GET, and prints for each the milliseconds for which the main thread of the process ran until the answer.
That is at least what remained of the iteration in which the request arrived, and usually two or three iterations.
Waiting for a CPU is not counted. A process of its own, because a busy client would read the answer late.
"""

from __future__ import annotations

import http.client
import sys
import time
from pathlib import Path

PAUSE_S = 0.02


def main(port: int, path: str, pid: int) -> None:
    """Run until killed."""
    connection, statistics = http.client.HTTPConnection("127.0.0.1", port), Path(f"/proc/{pid}/schedstat")
    while True:
        before_ns = int(statistics.read_text().split()[0])
        connection.request("GET", path)
        answer = connection.getresponse()
        after_ns = int(statistics.read_text().split()[0])
        body = answer.read()
        assert answer.status == http.client.OK, body
        print((after_ns - before_ns) / 1e6, flush=True)
        time.sleep(PAUSE_S)


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2], int(sys.argv[3]))
