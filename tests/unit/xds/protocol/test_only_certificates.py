"""A replica without a quorum renews the certificate of a proxy, and changes nothing else."""

from __future__ import annotations

from tests.support.xds.playbook import CDS, SDS, Ack, Nothing, Playbook, Put, Response, Subscribe, delta

OWN, CA, OTHER = "identity_cert:secret:shop", "mesh_ca:secret:shop", "gateway"


def arrived(ca_version: int) -> Playbook:
    session = delta()
    session.only_certificates = True
    return (
        Playbook(session)
        >> Subscribe(CDS, has="A@2")
        >> Subscribe(SDS, f"{OWN} {CA} {OTHER}", has=f"{OWN}@1 {CA}@{ca_version} {OTHER}@2")
        >> Put(CDS, "A@1")
        >> Put(SDS, f"{OWN}@2 {CA}@1 {OTHER}@1")
    )


def test_only_the_certificate_is_sent_until_the_view_is_current() -> None:
    book = arrived(1)
    assert book << Response(SDS, f"{OWN}@2") >> Ack(SDS) >> Put(SDS, f"{OWN}@3") << Response(SDS, f"{OWN}@3")
    assert book >> Ack(SDS) >> Put(CDS, "A@2")
    book.session.only_certificates = False
    assert book >> Nothing() << Response(SDS, f"{OTHER}@1")


def test_a_proxy_that_trusts_other_cas_gets_no_certificate() -> None:
    assert arrived(2) >> Nothing()
