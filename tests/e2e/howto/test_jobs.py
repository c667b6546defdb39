"""The pages of docs/howto, pasted one after the other: three replicas, nine Envoys, and a Prometheus."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.howto.pages import (
    PRACTICE_CLUSTER,
    Step,
    Terminal,
    example,
    matches,
    reading_order,
    terminal,
)

ORDER = reading_order()
# Pages outside the series that use its services, and leave them as they were.
_AFTER = ORDER.index("howto/rate-limits.md") + 1
ORDER[_AFTER:_AFTER] = ["traffic/global-rate-limits.md", "security/end-users.md"]
# They wait long for limits, guards, restarts and diagnoses, and none of the other pages depends on them.
LONG = (
    "traffic/global-rate-limits.md",
    "howto/guard-a-change.md",
    "howto/upgrade.md",
    "howto/why-a-request-fails.md",
)
IN_CI = [page for page in ORDER[: ORDER.index("howto/open-a-gateway.md")] if page not in LONG]
# What the guide to migration starts from. Without KUMA_CP, a second raftmesh is the source: it has Kuma's API.
KUMA = """
export KUMA_API_SERVER_HTTP_PORT=6681 KUMA_API_SERVER_HTTPS_PORT=6682 KUMA_DP_SERVER_PORT=6678
export KUMA_DIAGNOSTICS_SERVER_PORT=6680 KUMA_MONITORING_ASSIGNMENT_SERVER_PORT=6676 KUMA_INTER_CP_SERVER_PORT=6683
export KUMA_INTER_CP_CATALOG_INSTANCE_ADDRESS=127.0.0.1 KUMA_API_SERVER_AUTHN_LOCALHOST_IS_ADMIN=true
export RAFTMESH_RAFT_DATA_DIR=data/source RAFTMESH_RAFT_LISTEN=127.0.0.1:6683
export RAFTMESH_DEFAULTS_MESH_SERVICES_MODE=Disabled RAFTMESH_DEFAULTS_MTLS=false
{program} run > kuma.log 2>&1 &
cat > legacy-1.yaml <<END
type: Dataplane
mesh: default
name: legacy-1
networking:
  address: 127.0.1.10
  inbound: [{{port: 8080, servicePort: 9008, tags: {{kuma.io/service: legacy}}}}]
END
"""
KUMA_TOKEN = """
curl -sf http://127.0.0.1:6681/tokens/dataplane -H 'Content-Type: application/json' -o legacy-1.token \\
  -d '{"mesh": "default", "name": "legacy-1", "tags": {"kuma.io/service": ["legacy"]}, "validFor": "1h"}'
echo issued
"""


class Reader:
    """Follows each page once, after those before it."""

    def __init__(self, pasted_into: Terminal) -> None:
        self._terminal = pasted_into
        self._done = 0
        self._unfinished = ""

    def follow_up_to(self, page: str) -> None:
        if self._unfinished:
            pytest.skip(f"needs {self._unfinished}, which failed")
        for name in ORDER[self._done : ORDER.index(page) + 1]:
            self._unfinished = name
            for step in example(name) if page in LONG or name not in LONG else ():
                self._terminal.follow(step)
            self._done += 1
        self._unfinished = ""


@pytest.fixture(scope="module")
def reader(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Reader]:
    if missing := [each for each in ("curl", "prometheus", "promtool") if not shutil.which(each)]:
        pytest.skip(f"needs {', '.join(missing)}")
    with terminal(tmp_path_factory.mktemp("jobs")) as made:
        yield Reader(made)


@pytest.mark.process
@pytest.mark.envoy
@pytest.mark.parametrize(
    "page", [pytest.param(each, marks=[pytest.mark.long] * (each not in IN_CI)) for each in ORDER]
)
def test_a_page_works_as_it_is_written(reader: Reader, page: str) -> None:
    reader.follow_up_to(page)


@pytest.mark.process
@pytest.mark.envoy
@pytest.mark.long
def test_the_unnumbered_pages_work_as_they_are_written(tmp_path: Path) -> None:
    with terminal(tmp_path) as made:
        for page in (
            PRACTICE_CLUSTER,
            "start/services.md",
            "howto/any-replica.md",
            "howto/share-a-cluster.md",
        ):
            for step in example(page):
                made.follow(step)


def start_cluster_without_mesh_init(shell: Terminal) -> None:
    for step in example(PRACTICE_CLUSTER):
        shell.follow(step._replace(script=step.script.replace("mesh init --allow-all", "doctor")))


@pytest.mark.process
@pytest.mark.envoy
@pytest.mark.long
def test_documented_steps_enable_mtls_on_a_plaintext_mesh(tmp_path: Path) -> None:
    with terminal(tmp_path) as shell:
        start_cluster_without_mesh_init(shell._replace(environ={"RAFTMESH_DEFAULTS_MTLS": "false"}))
        for step in example("howto/add-a-service.md"):
            # The output on that page is that of a mesh with mTLS.
            if step.shown is None:
                shell.follow(step)
        shell.follow(Step("curl -s http://127.0.1.1:29001", "backend v1\n"))
        shell.follow(Step("sort -u load.log", "200\n"))
        for step in example("kuma/mtls.md"):
            shell.follow(step)


@pytest.mark.process
@pytest.mark.envoy
@pytest.mark.long
def test_the_migration_from_kuma_works_as_it_is_written(tmp_path: Path) -> None:
    with terminal(tmp_path) as made:
        start_cluster_without_mesh_init(made)
        made.follow(Step(KUMA.format(program=os.environ.get("KUMA_CP", "raftmesh cp")), None))
        made.follow(Step(KUMA_TOKEN, "issued\n"))
        for step in example("howto/migrate-from-kuma.md"):
            made.follow(step)


@pytest.mark.process
@pytest.mark.envoy
@pytest.mark.long
@pytest.mark.parametrize("cache", ["", "--cache-dir cache --keep-envoy"])
def test_a_proxy_outlives_the_only_replica_that_it_was_given(tmp_path: Path, cache: str) -> None:
    start_web = (
        "raftmesh dp run web --outbound 10001=backend:8080 --drain-time 1s "
        f"--cp-address https://127.0.0.1:5678 --discover-replicas {cache}"
    )
    in_background = "> web.log 2>&1 & echo $! > web.pid"
    start_backends = """
        for port in 8080 8081; do
          python3 -m raftmesh.demo.service --name backend --version $port --port $port > app-$port.log 2>&1 &
          raftmesh dp run backend --port 8080:$port --join-token-file backend.join > backend-$port.log 2>&1 &
        done
    """
    both_respond = Step("curl -s 'http://127.0.0.1:10001/[1-20]' | grep -o '808.' | sort -u", "8080\n8081\n")
    with terminal(tmp_path) as shell:
        for step in example(PRACTICE_CLUSTER):
            shell.follow(step)
        join = "--join-token $(raftmesh generate join-token --service web)"
        shell.follow(Step(f"{start_web} {join} {in_background}", None))
        shell.follow(Step("grep -c 'its replicas are .*, .*, ' web.log", "1\n"))
        shell.follow(
            Step("umask 077; raftmesh generate join-token --service backend --uses 2 > backend.join", None)
        )
        # The destination does not exist yet, so only another replica can announce it.
        shell.follow(Step(f"kill -9 $(cat cp-1.pid); {start_backends}", None))
        shell.follow(both_respond)
        shell.follow(Step("kill $(cat web.pid); tail -f /dev/null --pid $(cat web.pid)", None))
        shell.follow(Step(f"{start_web} {in_background}", None))
        shell.follow(both_respond)


def test_every_howto_page_shows_command_output() -> None:
    assert len(ORDER) == 16
    for page in ORDER:
        assert any(step.shown for step in example(page)), page


def test_documented_output_matcher_accepts_ellipses_and_rejects_differing_output() -> None:
    assert matches("a   … c\n…\n", "a b c\nd\ne\n")
    for printed in ("200\n503\n", "000\n200\n", "", "2000\n"):
        assert not matches("200\n", printed)
    assert not matches("a … c\n", "a b\nb c\n")
