"""Unit tests of dp/dns/table.py."""

from __future__ import annotations

import pytest

from dp.dns.message import A, wire
from dp.dns.table import read


def test_invalid_tables() -> None:
    assert len(read(b'{"records": [{"name": "a.mesh."}]}')) == 1
    for record in ('{"name": "a..mesh"}', '{"name": "a", "ips": ["240.0.0.999"]}', '{"name": 1}'):
        with pytest.raises(ValueError):
            read(f'{{"records": [{record}]}}'.encode())


def test_an_alias_has_the_addresses_of_all_its_targets() -> None:
    body = (
        b'{"records": [{"name": "a.mesh", "ips": ["240.0.0.1"]}, {"name": "b.mesh", "ips": ["240.0.0.2"]}]}'
    )
    table = read(body, [("my_db", "a.mesh"), ("my_db", "b.mesh"), ("later", "c.mesh")])
    assert table.find(wire("my_db"), A) == table.find(wire("a.mesh"), A) + table.find(wire("b.mesh"), A)
    assert table.find(wire("later"), A) is None
