"""cert-manager issues the control plane's certificate, and is a mesh's CA (docs/kubernetes/operations.md)."""

import asyncio
import base64
import ssl
import time
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest
from cryptography import x509
from prometheus_client import CollectorRegistry

from chaos.waiting import eventually
from cp.pki.certificates.ca_backends import External
from cp.pki.certificates.signing import NotSigned, Order, Remote
from cp.pki.external.clients import ExternalCas
from cp.runtime.settings.schema import Config
from tests.support.kubernetes import cert_manager, chart
from tests.support.kubernetes.chart import CONTROL_PLANE, REPLICAS, SYSTEM_NAMESPACE
from tests.support.kubernetes.cluster import START_S, Kubernetes
from tests.support.kubernetes.images import APP_PORT
from tests.support.kubernetes.load import until_reached, without_failures
from tests.support.kubernetes.workloads import INJECTED, application, mesh_without_retries

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(bool(cert_manager.missing()), reason=cert_manager.missing()),
]
SERVER_PORTS = (5443, 5678, 5682)
MESH = "issued"


async def presented(address: str, port: int) -> x509.Certificate:
    """The certificate of a server."""
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    _, writer = await asyncio.open_connection(address, port, ssl=context)
    try:
        return x509.load_der_x509_certificate(
            writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
        )
    finally:
        writer.transport.abort()


async def in_secret(cluster: Kubernetes, name: str) -> x509.Certificate:
    secret = await cluster.get("secret", name, SYSTEM_NAMESPACE)
    return x509.load_pem_x509_certificate(base64.b64decode(secret["data"]["tls.crt"]))


def key_of_issuer(certificate: x509.Certificate) -> bytes | None:
    return certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier


async def until_issued_by(cluster: Kubernetes, secret: str, address: str) -> None:
    """Wait until a sidecar presents a certificate of the CA that a Secret has now."""
    extensions = (await in_secret(cluster, secret)).extensions
    key = extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest

    async def is_issued() -> bool:
        return key_of_issuer(await presented(address, APP_PORT)) == key

    await eventually(is_issued, f"the sidecar has a certificate of {secret}", START_S, poll_s=1.0)


async def until_presented(cluster: Kubernetes, address: str) -> x509.Certificate:
    """Wait until all servers of a replica present the certificate that cert-manager has issued last."""
    issued = await in_secret(cluster, "raftmesh-tls")

    async def is_presented() -> bool:
        return [await presented(address, port) for port in SERVER_PORTS] == [issued] * len(SERVER_PORTS)

    await eventually(is_presented, "the replica presents the issued certificate", START_S, poll_s=1.0)
    return issued


@pytest.fixture
async def issuing(cluster: Kubernetes, tmp_path: Path) -> AsyncIterator[Kubernetes]:
    async with cert_manager.installed(cluster, tmp_path):
        with cert_manager.controller(cluster, tmp_path):
            yield cluster


async def test_no_request_fails_while_all_certificates_are_renewed(issuing: Kubernetes) -> None:
    cluster = issuing
    authority = {"name": "corp", "meshes": [MESH], "certmanager": {"issuerRef": {"name": "mesh"}}}
    values = {
        "replicas": 1,
        "tls": {"hostNames": [cluster.address], "general": {"certManager": {"enabled": True}}},
        "config": {"externalAuthorities": [authority]},
    }
    await chart.install(cluster, {"controlPlane": values})
    replica = await cluster.pod(SYSTEM_NAMESPACE, REPLICAS)
    first = await until_presented(cluster, replica.address)

    mesh, permission = mesh_without_retries(MESH)
    backend = {
        "type": "certmanager",
        "conf": {"authority": "corp"},
        "dpCert": {"rotation": {"expiration": "60s"}},
    }
    mesh["spec"]["mtls"]["backends"][0] |= backend
    root = cert_manager.authority("root", SYSTEM_NAMESPACE)
    await cluster.apply(*root, *cert_manager.authority("mesh", SYSTEM_NAMESPACE, above="root"))
    await cluster.apply_when_ready(mesh, permission)
    shop = await cluster.namespace("shop", INJECTED | {"kuma.io/mesh": MESH})
    await cluster.apply(*application("web", shop), *application("cart", shop))
    web = await cluster.pod(shop, "app=web")
    cart = await cluster.pod(shop, "app=cart")
    url = f"http://cart:{APP_PORT}"

    async with without_failures(web, url) as load:
        await until_issued_by(cluster, "mesh", cart.address)
        earlier = await presented(cart.address, APP_PORT)
        # The mesh's intermediate gets a new key. The CA of the control plane keeps its key.
        for name in ("mesh", "raftmesh-ca", CONTROL_PLANE):
            await cert_manager.renew(cluster, name, SYSTEM_NAMESPACE)
        assert await until_presented(cluster, replica.address) != first
        await until_issued_by(cluster, "mesh", cart.address)
        assert key_of_issuer(await presented(cart.address, APP_PORT)) != key_of_issuer(earlier)

        # The API server still trusts the injector, and a new sidecar the control plane and its peers.
        await cluster.apply(*application("late", shop))
        await until_reached(await cluster.pod(shop, "app=late"), url)
        await load.until_served("v1")

    (status,) = (await cluster.get("pod", replica.name, SYSTEM_NAMESPACE))["status"]["containerStatuses"]
    assert status["restartCount"] == 0

    async def has_no_requests() -> bool:
        selector = "--selector=raftmesh.io/certificate-request"
        return not await cluster.kubectl(
            "get", "certificaterequests", "-n", SYSTEM_NAMESPACE, selector, "-oname"
        )

    await eventually(has_no_requests, "the answered requests are deleted", START_S, poll_s=1.0)


async def test_a_failure_says_what_is_wrong_and_leaves_no_request(
    api_server: Kubernetes, tmp_path: Path
) -> None:
    namespace = await api_server.namespace("system")

    async def failure(issuer: str) -> str:
        authority = {"name": "corp", "meshes": ["*"], "certmanager": {"issuerRef": {"name": issuer}}}
        settings = {
            "externalAuthorities": [authority],
            "store": {"kubernetes": {"systemNamespace": namespace}},
        }
        authorities = ExternalCas(msgspec.convert(settings, Config), CollectorRegistry())
        order = Order(MESH, time.time(), 3600, [f"spiffe://{MESH}/web"], "ecdsa")
        with pytest.raises(NotSigned) as raised:
            await authorities.issue(Remote(External("certmanager", "corp", 15.0), roots=b""), order)
        await authorities.close()
        return str(raised.value)

    assert "install cert-manager" in await failure("absent")
    async with cert_manager.installed(api_server, tmp_path):
        assert "check that cert-manager and its approver run" in await failure("absent")
        with cert_manager.controller(api_server, tmp_path):
            await api_server.apply(cert_manager.issuer("keyless", namespace, selfSigned={}))
            await api_server.kubectl(
                "wait", "issuer/keyless", "-n", namespace, "--for=condition=Ready", "--timeout=2m"
            )
            assert '"absent" not found' in await failure("absent")
            assert "cert-manager: Failed: " in await failure("keyless")
        assert not (await api_server.get("certificaterequests", namespace=namespace))["items"]
