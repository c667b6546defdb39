"""A zone's join token expires, and has one purpose."""

from __future__ import annotations

import pytest

from chaos.stored_resources import view_of
from cp.auth.tokens import ZONE, InvalidToken, issue, key_document, new_key, verify
from cp.enrollment.zone_tokens import ZoneJoin, issue_zone_token, verify_zone_join
from mesh.signing_secrets import KNOWN_TO_ZONE

NOW_S = 1_800_000_000
KEY = key_document(ZONE, new_key())
VIEW = view_of([KEY])
TOKEN = issue(VIEW, ZONE, ZoneJoin("cp", 7200).claims("east"), NOW_S, 60)


def test_it_is_exchanged_for_a_token_of_its_zone() -> None:
    token, _ = issue_zone_token(VIEW, verify_zone_join(VIEW, TOKEN, "cp", NOW_S), "east", NOW_S)
    claims = verify(VIEW, ZONE, token, NOW_S + 7000)
    assert (claims["Zone"], claims["Scope"]) == ("east", ["cp"])
    with pytest.raises(InvalidToken):
        verify_zone_join(VIEW, token, "cp", NOW_S)


def test_it_expires() -> None:
    with pytest.raises(InvalidToken, match="expired"):
        verify_zone_join(VIEW, TOKEN, "cp", NOW_S + 100)


def test_it_has_no_other_purpose() -> None:
    with pytest.raises(InvalidToken, match="this is a join token"):
        verify(VIEW, ZONE, TOKEN, NOW_S)
    with pytest.raises(InvalidToken, match="scope cp, not ingress"):
        verify_zone_join(VIEW, TOKEN, "ingress", NOW_S)


def test_a_key_that_a_zone_knows_admits_no_zone() -> None:
    with pytest.raises(InvalidToken, match="known to a zone"):
        verify_zone_join(view_of([KEY | {"labels": {KNOWN_TO_ZONE: "west"}}]), TOKEN, "cp", NOW_S)
