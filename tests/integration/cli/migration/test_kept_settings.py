"""`migrate kuma` keeps the settings of a Kuma, and says what they allow."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import yaml

from cp.runtime.settings.loader import load
from raftmesh.cli.migration.kept_settings import kept_settings, what_they_allow
from tests.support.cli.running import Cli
from tests.support.cp.worker import ApiFactory

# Parts of what a Kuma 2.14.3 answers to `GET /config`.
CONFIG: dict[str, Any] = {
    "environment": "universal",
    "mode": "zone",
    "store": {"type": "postgres", "unsafeDelete": True, "postgres": {"password": "*****"}},
    "general": {
        "tlsCertFile": "/w/kuma-cp.crt",
        "tlsKeyFile": "/w/kuma-cp.key",
        "workDir": "/w",
        "dnsCacheTTL": "10s",
    },
    "apiServer": {"http": {"port": 5681}, "https": {"port": 5682, "tlsCertFile": "/w/kuma-cp.crt"}},
    "dpServer": {"tlsCertFile": "/w/kuma-cp.crt", "authn": {"dpProxy": {"type": "none"}}},
    "multizone": {"zone": {"name": "east", "globalAddress": ""}},
    "xdsServer": {"dataplaneDeregistrationDelay": "30s"},
}


def test_what_the_user_had_is_kept_and_defaults_are_omitted() -> None:
    kept = kept_settings(CONFIG, "2.14.3")
    assert kept == {
        "store": {"unsafeDelete": True},
        "general": {"tlsCertFile": "/w/kuma-cp.crt", "tlsKeyFile": "/w/kuma-cp.key"},
        "apiServer": {"authn": {"openToNetwork": True}},
        "dpServer": {
            "authn": {"dpProxy": {"type": "none", "tokenBinding": "none"}},
            "localAddresses": "always",
            "limits": {"proxiesPerToken": 0},
        },
        "defaults": {"accessLogDirs": ["/"], "securityProfile": "compatible"},
        "multizone": {"zone": {"name": "east"}},
        "xdsServer": {"dataplaneDeregistrationDelay": "30s"},
        "diagnostics": {"interface": "0.0.0.0"},
    }
    said = what_they_allow(kept)
    assert "every client may read and write everything" in said and "connect as any proxy" in said
    assert kept_settings({}, "3.0.1")["defaults"]["compatibility"] == "3.0"


async def test_the_settings_are_shown_and_saved(make_api: ApiFactory, cli: Cli, tmp_path: Path) -> None:
    source = await make_api(KUMA_MULTIZONE_ZONE_NAME="east", KUMA_STORE_UNSAFE_DELETE="true")
    target = await make_api()
    command = ("migrate", "kuma", "--address", source.base)
    shown = (await cli(*command, api=target)).out
    assert "unsafeDelete: true" in shown and "every client may read and write everything" in shown
    file = tmp_path / "settings.yaml"
    saved = await cli(*command, "--settings", str(file), api=target)
    assert saved.status == 0 and "every client may read and write everything" in saved.out, saved.err
    config = load(file, {}).config
    assert config.api_server.authn.localhost_is_admin and "localhostIsAdmin is true" in saved.out
    assert config.api_server.authn.open_to_network and config.multizone.zone.name == "east"
    assert yaml.safe_load(file.read_text())["store"] == {"unsafeDelete": True}
    again = await cli(*command, "--settings", str(file), api=target)
    assert (again.status, "exist" in again.err) == (1, True)
