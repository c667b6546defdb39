"""The clusters that all tests of this folder share (docs/kubernetes-rig.md).

During a test, its thread is in the network namespace of the node, and KUBECONFIG names the administrator's file.
If KUBE_CLUSTERS names a directory, the clusters are started there, and keep running for the next session.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from chaos.processes.namespaces import entered
from tests.support.kubernetes import images
from tests.support.kubernetes.cluster import Kubernetes, unavailable


@contextlib.contextmanager
def _started(request: pytest.FixtureRequest, name: str, *, api_only: bool) -> Iterator[Kubernetes]:
    if reason := unavailable():
        pytest.skip(reason)
    kept = os.environ.get("KUBE_CLUSTERS")
    directory = Path(kept, name).resolve() if kept else Path(tempfile.mkdtemp(prefix=f"kubernetes-{name}-"))
    cluster = Kubernetes(directory, api_only=api_only)
    with contextlib.ExitStack() as stack:
        if not kept:
            stack.callback(lambda: request.session.testsfailed or shutil.rmtree(directory))
            stack.callback(lambda: asyncio.run(cluster.aclose()))
        asyncio.run(cluster.start())
        yield cluster


@contextlib.contextmanager
def _on_the_node(cluster: Kubernetes) -> Iterator[Kubernetes]:
    print(f"the logs of the cluster and its pods are in {cluster.directory / 'log'}")
    with entered(cluster.network), pytest.MonkeyPatch.context() as patch:
        patch.setenv("KUBECONFIG", str(cluster.kubeconfig))
        yield cluster
    asyncio.run(cluster.delete_namespaces())


@pytest.fixture(scope="session")
def _api_server(request: pytest.FixtureRequest) -> Iterator[Kubernetes]:
    with _started(request, "api", api_only=True) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def _cluster(request: pytest.FixtureRequest) -> Iterator[Kubernetes]:
    with _started(request, "whole", api_only=False) as cluster:
        asyncio.run(images.build(cluster))
        yield cluster


@pytest.fixture
def api_server(_api_server: Kubernetes) -> Iterator[Kubernetes]:
    """etcd, the API server and the controller manager. No pod ever runs, so a test may write the status of one."""
    with _on_the_node(_api_server) as cluster:
        yield cluster


@pytest.fixture
def cluster(_cluster: Kubernetes) -> Iterator[Kubernetes]:
    """A whole cluster, with the images of `images`."""
    with _on_the_node(_cluster) as cluster:
        yield cluster
