"""docs/start/installation.md on a fresh machine that systemd manages, and the image as it starts without arguments."""

from __future__ import annotations

import os

import pytest

from tests.support.howto.machines import network, replaced
from tests.support.howto.pages import ROOT, matches, steps
from tests.support.howto.vm import BASE, IMAGE, booted

pytestmark = pytest.mark.compose


def test_replica_backup_and_proxy_under_systemd() -> None:
    page = (ROOT / "docs/start/installation.md").read_text().partition("## The container image")[0]
    with network(f"raftmesh-units-{os.getpid()}") as net:
        machine = booted(net, "cp", BASE)
        machine.run("cp /wheels/raftmesh-*.whl .")
        machine.run("mount --make-rshared /")  # as systemd does outside of containers; credentials need it
        for step in steps(page):
            script = replaced(step.script, {"10.0.0.1": machine.address})
            printed = machine.run(f"trap '[ $? = 0 ] || journalctl -o cat -n 20 >&2' EXIT\n{script}")
            assert step.shown is None or matches(step.shown, printed), printed
        for unit in ("raftmesh-proxy@edge-1", "raftmesh-cp"):
            assert machine.run(f"systemctl show --value -p NRestarts {unit}") == "0\n"
            assert (
                machine.run(f"systemctl stop {unit}; systemctl show --value -p Result {unit}") == "success\n"
            )


def test_the_image_runs_a_replica_without_root() -> None:
    with network(f"raftmesh-image-{os.getpid()}") as net:
        container = net.machine("cp", IMAGE, options=["--cap-drop=ALL"])
        container.run("raftmesh doctor --wait 90s", user="raftmesh")
        assert container.run("stat -c %u /proc/1") == "5678\n"
