"""The load balancers of docs/howto/any-replica.md work as they are written, and each avoids a stale replica."""

from pathlib import Path

import pytest

from chaos.commands import missing
from tests.support.howto.federation import run
from tests.support.howto.pages import PAGES, PRACTICE_CLUSTER, example, steps, terminal

pytestmark = [
    pytest.mark.process,
    pytest.mark.long,
    pytest.mark.skipif(bool(missing(["nginx", "haproxy"])), reason="needs nginx and haproxy"),
]
STATUSES = """for n in 1 2 3 4 5 6; do
  curl -sk -m 20 -o /dev/null -w '%{{http_code}}\\n' -H "Authorization: Bearer $(cat ada.token)" https://{}/meshes/later
done | sort -u"""


def test_documented_load_balancer_setup_routes_around_a_stale_replica(tmp_path: Path) -> None:
    _, section = (PAGES / "any-replica.md").read_text().split("## Behind a load balancer")
    *guide, clean_up = steps(section)
    with terminal(tmp_path) as shell:
        for step in (*example(PRACTICE_CLUSTER), *guide):
            shell.follow(step)
        run(shell, "raftmesh cp run --config cp-1.yaml > cp-1.log 2>&1 & echo $! > cp-1.pid")
        run(shell, "raftmesh doctor replicas --wait 2m --quiet")
        # A removed replica that keeps running gets no further commits.
        run(shell, "raftmesh cluster remove cp-1")
        run(shell, "curl -sI 127.0.0.1:5681/healthy | grep -c X-Raftmesh-Stale", "1")
        run(shell, "echo '{type: Mesh, name: later}' | raftmesh apply -f -")
        run(shell, STATUSES.format("127.0.0.1:5682"), "404")
        for port in (8443, 9443, 5682):
            run(shell, STATUSES.format(f"127.0.0.10:{port}"), "200")
        run(shell, "raftmesh cluster add cp-1 127.0.0.1:5683")
        run(shell, "kill $(cat cp-1.pid); tail -f /dev/null --pid $(cat cp-1.pid)")
        shell.follow(clean_up)
