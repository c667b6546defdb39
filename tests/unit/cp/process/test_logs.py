"""Invalid HTTP requests are logged in one line, without their content."""

import logging
import sys

from aiohttp.http_exceptions import BadHttpMessage, BadStatusLine

from cp.process.logs import InvalidHttpFilter


def record_of(error: Exception) -> logging.LogRecord:
    try:
        raise error
    except Exception:
        return logging.LogRecord("aiohttp.server", logging.ERROR, "f", 1, "Error", (), sys.exc_info())


def test_invalid_http_is_logged_as_one_line_without_a_traceback() -> None:
    record = record_of(BadStatusLine("\x00" * 1000))
    assert InvalidHttpFilter().filter(record)
    assert record.exc_info is None
    assert record.levelno == logging.INFO
    assert "\n" not in record.getMessage()
    assert len(record.getMessage()) < 500


def test_malformed_header_contents_are_not_logged() -> None:
    """A header that is malformed may still be somebody's token."""
    record = record_of(
        BadHttpMessage("Invalid header value char:\n\n  b'Authorization: Bearer eyJhbGci\\xff'")
    )
    assert InvalidHttpFilter().filter(record)
    assert "Invalid header" in record.getMessage() and "Bearer" not in record.getMessage()


def test_the_invalid_http_log_filter_keeps_the_traceback_of_an_internal_error() -> None:
    record = record_of(RuntimeError("bug"))
    assert InvalidHttpFilter().filter(record)
    assert record.exc_info is not None
    assert record.levelno == logging.ERROR
