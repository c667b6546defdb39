"""Follows the guides for Kubernetes as they are written, on machines that have routes to a cluster.

python -m tests.support.kubernetes.guides [--keep]      the demo: starts a cluster, and prints each step
python -m tests.support.kubernetes.guides --release DIR the same and the node agent, from a release's image and chart

A comment `<!-- on: MACHINE -->` in a page says where the blocks after it run. What precedes the first one, such as
building the image, is left to the rig. All machines share one working directory, so no file has to be copied.
"""

import argparse
import asyncio
import contextlib
import os
import re
import secrets
import shutil
import sys
import tempfile
import textwrap
import time
from collections.abc import Iterator
from pathlib import Path

from chaos.commands import run_blocking
from chaos.harness.machines import PROXY_UID
from tests.support.howto.pages import PAGES, Step, Terminal, steps, terminal
from tests.support.kubernetes import chart, images
from tests.support.kubernetes.cluster import SCRIPT, Kubernetes, unavailable
from tests.support.paths import ROOT

GUIDE = "kubernetes.md"
# The headings at which the last two parts of that guide begin.
SECOND_ZONE = "## Connect a second zone"
REMOVAL = "## Remove the mesh"
# The pages that the demo follows, each with the text at which it stops.
DEMO = {GUIDE: REMOVAL}
# The node agent is the only part that runs the image's iptables on the node.
RELEASE = DEMO | {"pod-security.md": ""}
ADDRESSES = {
    name: f"198.51.100.{number}" for number, name in enumerate(("workstation", "vm", "global", "west"), 1)
}
_MARKER = re.compile(r"^<!-- on: (\w+) -->$", re.MULTILINE)
# The reader is root already, and the proxy's user must be able to read an interpreter in root's home directory.
_SUDO = """#!/bin/sh
[ "$1" = setpriv ] && shift && XDG_RUNTIME_DIR=/run/proxy TMPDIR=/run/proxy \\
    exec setpriv --inh-caps=+dac_read_search --ambient-caps=+dac_read_search "$@"
exec "$@"
"""


def steps_of(page: str, first: str = "", end: str = "") -> Iterator[tuple[str, Step]]:
    """The steps of a page of docs/howto, each with the name of its machine.

    first, end: texts of the page; only the steps between them.
    """
    text = (PAGES / page).read_text()
    start = text.index(first)
    markers = [each[0] for each in _MARKER.finditer(text[:start])]
    _, *parts = _MARKER.split("\n".join([*markers[-1:], text[start : text.index(end) if end else None]]))
    for machine, text in zip(parts[::2], parts[1::2], strict=True):
        yield from ((machine, step) for step in steps(text))


class Machines(contextlib.ExitStack):
    """The machines of ADDRESSES, each started at its first use. Leaving the context ends all their processes.

    environ: variables of all machines, in place of the rig's.
    """

    def __init__(self, cluster: Kubernetes, directory: Path, **environ: str) -> None:
        super().__init__()
        self._environ = environ
        self._cluster, self._directory, self._started = cluster, directory, dict[str, Terminal]()
        (directory / "bin").mkdir()
        (directory / "bin/sudo").write_text(_SUDO)
        (directory / "bin/sudo").chmod(0o755)

    def __getitem__(self, name: str) -> Terminal:
        if name not in self._started:
            self._started[name] = self._start(name)
        return self._started[name]

    def follow(self, page: str, first: str = "", end: str = "", *, without: str = "") -> None:
        """Run and print the steps of `steps_of`. Raises AssertionError if one does not do what the page says.

        without: skip the steps that contain this text.
        """
        for machine, step in steps_of(page, first, end):
            if without and without in step.script:
                continue
            began = time.monotonic()
            print(f"\n[{machine}] $ {step.script.rstrip()}", flush=True)
            printed = self[machine].follow(step)
            print(
                textwrap.indent(f"{printed.rstrip()}\n({time.monotonic() - began:.0f} s)".lstrip(), "    > ")
            )

    def _start(self, name: str) -> Terminal:
        cluster, home, link = self._cluster, self._directory / f"home-{name}", f"to-{secrets.token_hex(4)}"
        home.mkdir()
        programs = (
            self._directory / "bin",
            Path(sys.executable).parent,
            Path(os.environ["KUBE_TOOLS"], "bin"),
        )
        environ = {each.upper(): address for each, address in ADDRESSES.items()} | {
            "PATH": os.pathsep.join([*map(str, programs), os.environ["PATH"]]),
            "HOME": str(home),
            "KUBECONFIG": str(cluster.kubeconfig),
            "REGISTRY": chart.REGISTRY,
            "TAG": chart.TAG,
            "NODE": cluster.address,
            "CLONE": str(ROOT),
            **self._environ,
        }
        made = self.enter_context(terminal(self._directory))._replace(environ=environ)
        node = ("nsenter", f"--net={cluster.network}", "ip")
        run_blocking(*node, "link", "add", link, "up", "type", "veth", "peer", "eth0", "netns", str(made.pid))
        run_blocking(*node, "route", "replace", ADDRESSES[name], "dev", link)
        setup = f"""
            ip address add {ADDRESSES[name]}/32 dev eth0
            ip link set eth0 up
            ip route add default via {cluster.address} dev eth0 onlink
            chmod 755 /run && install -d -m 700 -o {PROXY_UID} /run/proxy
        """
        made.follow(Step(setup, None))
        return made


def _unpack(cluster: Kubernetes, release: Path) -> Path:
    """Import the image of a release, and return a directory that has its chart where a clone has it."""
    (image,) = release.glob("raftmesh-*-image.tar.gz")
    (packaged_chart,) = release.glob("raftmesh-*.tgz")
    asyncio.run(images.load(cluster, image))
    clone = cluster.directory / "release"
    shutil.unpack_archive(packaged_chart, clone / "deploy")
    shutil.copytree(ROOT / "deploy/demo", clone / "deploy/demo")
    return clone


def _demo(cluster: Kubernetes, release: Path | None, *, keep: bool) -> None:
    print("starting a Kubernetes cluster, and importing the image", flush=True)
    asyncio.run(cluster.start())
    if release:
        clone = _unpack(cluster, release.resolve())
    else:
        clone = ROOT
        asyncio.run(images.build(cluster))
    (cluster.directory / "work").mkdir()
    with Machines(cluster, cluster.directory / "work", CLONE=str(clone)) as machines:
        for page, end in (RELEASE if release else DEMO).items():
            print(f"\n=== docs/howto/{page} ===")
            machines.follow(page, end=end)
        print("\nEvery step did what the guides say.")
        if keep:
            print(
                f"Try: KUBE_TOOLS={os.environ['KUBE_TOOLS']} {SCRIPT} run {cluster.directory} kubectl get pods -A"
            )
            input("Press Enter to remove the cluster. ")


def main() -> int:
    parser = argparse.ArgumentParser("make demo-kubernetes")
    parser.add_argument("--keep", action="store_true", help="keep everything running until Enter is pressed")
    parser.add_argument("--release", type=Path, help="use the image and the chart in this directory")
    options = parser.parse_args()
    if reason := unavailable():
        print(f"the demo cannot run: {reason}", file=sys.stderr)
        return 2
    cluster = Kubernetes(Path(tempfile.mkdtemp(prefix="kubernetes-demo-")))
    try:
        _demo(cluster, options.release, keep=options.keep)
    except Exception as error:
        error.add_note(f"the logs are in {cluster.directory}")
        raise
    finally:
        asyncio.run(cluster.aclose())
    shutil.rmtree(cluster.directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
