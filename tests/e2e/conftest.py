"""Fixtures of all end-to-end tests: a worker with its API, the command line, and a real Kuma."""

from tests.support.cli.running import cli, host
from tests.support.cp.worker import api, make_api, open_api
from tests.support.kumactl.control_planes import kuma

__all__ = ["api", "cli", "host", "kuma", "make_api", "open_api"]
