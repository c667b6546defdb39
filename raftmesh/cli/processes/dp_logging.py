"""The runner's own log: its level, and the file that it may be written to."""

from __future__ import annotations

import argparse
import logging
import os
import sys

from dp.errors import BadInput

_LEVELS = {"off": logging.CRITICAL + 1, "info": logging.INFO, "debug": logging.DEBUG}
_SIZE_MB, _FILES = 100, 1_000


def add_log_flags(parser: argparse.ArgumentParser) -> None:
    """Add the flags that `start_logging` reads."""
    add = parser.add_argument
    add(
        "--log-level",
        choices=_LEVELS,
        default="info",
        help="what the runner logs; for Envoy see --envoy-log-level (default: info)",
    )
    add("--log-output-path", default="", metavar="FILE", help="the runner's log (default: standard error)")
    add(
        "--log-max-size",
        type=int,
        default=_SIZE_MB,
        metavar="MB",
        help="move a larger log to FILE.1 (default: %(default)s)",
    )
    add(
        "--log-max-retained-files",
        type=int,
        default=_FILES,
        metavar="COUNT",
        help="how many old logs are kept (default: %(default)s)",
    )


def start_logging(args: argparse.Namespace) -> None:
    """Configure the log of this process. Raises BadInput."""
    level = _LEVELS[args.log_level]
    # Libraries never log at the debug level: those for HTTP/2 would print headers, and with them the token.
    logging.basicConfig(
        level=max(level, logging.INFO),
        format="%(asctime)s %(levelname)s %(message)s",
        handlers=[_handler(args)],
    )
    if level == logging.DEBUG:
        logging.getLogger("raftmesh.dp").setLevel(level)


def _handler(args: argparse.Namespace) -> logging.Handler:
    if args.log_max_size < 0 or args.log_max_retained_files < 0:
        raise BadInput("--log-max-size and --log-max-retained-files: must not be negative")
    if not args.log_output_path:
        handler: logging.Handler = logging.StreamHandler(sys.stderr)
    else:
        handler = _file_handler(args)
    handler.setLevel(_LEVELS[args.log_level])
    return handler


def _file_handler(args: argparse.Namespace) -> logging.Handler:

    from logging.handlers import RotatingFileHandler  # it imports much, and few runners need it

    path = os.path.abspath(args.log_output_path)
    size_bytes, count = (args.log_max_size or _SIZE_MB) << 20, args.log_max_retained_files or _FILES
    try:
        os.makedirs(os.path.dirname(path), exist_ok=True)
        return RotatingFileHandler(path, maxBytes=size_bytes, backupCount=count)
    except OSError as error:
        raise BadInput(f"--log-output-path {path}: cannot be written: {error.strerror}") from None
