"""`raftmesh node-agent`: the redirection of pods that have no privileges (docs/howto/pod-security.md)."""

import logging
from collections.abc import Sequence
from pathlib import Path

import click

from dp.transparent_proxy.agent_socket import wait_for_agent
from raftmesh.cli.command import group


@group("node-agent")
def node_agent() -> None:
    """Redirect the traffic of pods on a Kubernetes node, so that they need no privileges."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")


@node_agent.command("run")
@click.option("--node", required=True, metavar="NAME", help="the name of this node in Kubernetes")
@click.option(
    "--namespace",
    "namespaces",
    multiple=True,
    metavar="NAME",
    help="serve only the pods of this namespace; may be repeated (default: all)",
)
@click.option(
    "--netns-dir",
    type=click.Path(path_type=Path),
    default="/var/run/netns",
    show_default=True,
    metavar="DIR",
    help="where the container runtime mounts the network namespaces of pods",
)
@click.option(
    "--readiness-port",
    type=click.IntRange(1, 65535),
    default=9902,
    show_default=True,
    metavar="PORT",
    help="the port of the readiness probe",
)
def run_agent(node: str, namespaces: Sequence[str], netns_dir: Path, readiness_port: int) -> None:
    """Serve the injected pods of this node; the chart's DaemonSet runs this."""
    # The import is deferred, because every pod runs `node-agent wait`, which must start quickly.
    import asyncio

    from kube.node_agent.agent import run

    asyncio.run(run(node, namespaces, netns_dir, readiness_port))


@node_agent.command("wait")
@click.option("--pod-uid", required=True, metavar="UID", help="the UID of this pod in Kubernetes")
def wait(pod_uid: str) -> None:
    """Wait until the agent has redirected this pod's traffic; the injected init container runs this."""
    wait_for_agent(pod_uid)
    print("the node agent has redirected the pod's traffic")
