"""Fixtures of all integration tests: a worker with its API, and the command line."""

from tests.support.cli.migration.serving import serve
from tests.support.cli.running import cli, host
from tests.support.cp.worker import api, make_api, open_api

__all__ = ["api", "cli", "host", "make_api", "open_api", "serve"]
