"""The runner's client against the real port, for each type of proxy."""

import time
from pathlib import Path

import pytest

from cp.auth.token_claims import CLAIMS_BYTES_MAX
from cp.auth.tokens import issue, new_key, sign
from dp.credentials.renewal import Outcome, request_renewal
from dp.options import Options
from dp.ports import free_ports
from tests.support.cp.auth.endpoints import CLIENTS, started
from tests.support.cp.worker import ApiFactory

ISSUERS = {
    f"RAFTMESH_DP_SERVER_AUTHN_{each}_TOKEN_ENABLE_ISSUER": "true"
    for each in ("DP_PROXY_DP", "ZONE_PROXY_ZONE")
}


@pytest.mark.parametrize("client", ["sidecar", "ingress"])
async def test_token_renewal_skips_an_unreachable_control_plane_and_rejects_an_invalid_token(
    make_api: ApiFactory, tmp_path: Path, client: str
) -> None:
    endpoints = await started(make_api, tmp_path, client, **ISSUERS)
    worker, (keys, claims), now_s = endpoints.api.worker, CLIENTS[client], int(time.time())
    urls = tuple(f"https://localhost:{port}" for port in (*free_ports(1), worker.ports["dpServer.port"]))
    options = Options(urls, "", "", ca_cert=endpoints.certificate.read_bytes())
    old = issue(worker.live.view, keys, claims | {"Long": "x" * CLAIMS_BYTES_MAX}, now_s - 400, 600)
    new = await request_renewal(options, old)
    assert new.outcome is Outcome.VALID and new.text != old and 0 < new.renew_in_s <= 300 < new.expires_in_s
    assert await endpoints.outcome("/bootstrap", new.text) == "OK"
    user_keys, user_claims = CLIENTS["user"]
    for invalid in (
        "x",
        sign(new_key(), "1", claims, now_s, 600),
        issue(worker.live.view, keys, claims, now_s - 700, 600),
        issue(worker.live.view, user_keys, user_claims, now_s - 400, 600),
    ):
        assert (await request_renewal(options, invalid)).outcome is Outcome.REFUSED
