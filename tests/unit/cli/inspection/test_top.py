"""The table of `raftmesh top`."""

from __future__ import annotations

import re

import msgspec

from chaos.traffic_reports import report_of, sent
from observe.traffic.documents import gaps_document, traffic_document
from raftmesh.cli.inspection.top import lines_of
from raftmesh_api.traffic import Traffic
from tests.support.observe.traffic.zone import API, Zone
from xds.server.stat_reports import Report


def row_of(*reports: Report) -> dict[str, str]:
    """Return the cells of the only row, by column."""
    zone = Zone()
    zone.count(web=report_of(*reports))
    summary = zone.summary()
    document = traffic_document(summary, "default", None) | gaps_document(summary, (), 0)
    _, header, row = lines_of(msgspec.convert(document | {"windowSeconds": 0}, Traffic))
    return dict(zip(header.split(), re.split(" {2,}", row), strict=True))


def test_each_status_class_that_occurs_has_a_column() -> None:
    row = row_of(sent(API, 200), sent(API, 799, status=429), sent(API, 1, status=302))
    assert (row["2XX"], row["3XX"], row["4XX"]) == ("20%", "<1%", "80%")
    assert not row.keys() & {"1XX", "5XX", "GRPC"}


def test_grpc_errors_get_their_own_column_despite_http_status_200() -> None:
    row = row_of(sent(API, 30, grpc="0"), sent(API, 10, grpc="5"))
    assert row["GRPC"] == "NOT_FOUND 25%"
