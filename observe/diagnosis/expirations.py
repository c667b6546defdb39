"""The list of certificates and tokens that expire, and of when an operator must act.

`doctor`, the web page and the metrics all show parts of it. The certificates of proxies are not listed: they are
renewed until their CA expires, and mesh/analysis/proxy_state.py reports one that is not.
"""

import contextlib
import math
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import Literal, NamedTuple

from msgspec.structs import replace

from cp.api.context import Context
from cp.auth.tokens import of_proxies, read_revocations
from cp.enrollment.problems import describe_join_token, join_tokens_in_use
from cp.pki.certificates.ca_backends import ReadFile
from cp.pki.certificates.issuer import backend_of_issuer
from cp.pki.certificates.server_tls import read_certificates
from cp.pki.certificates.x509 import InvalidCa
from cp.runtime.settings.data_source_files import Unreadable
from cp.zones.links import known_links
from mesh.analysis.certificates import CertificateIndex, Found
from mesh.analysis.diagnostic import Diagnostic, Subject, diagnostic
from mesh.documents.json_form import rfc3339
from mesh.formats.pem import Chain, chains_in
from mesh.kinds.mesh import MESH
from mesh.kinds.observability.insights import DATAPLANE_INSIGHT
from mesh.kinds.security.meshidentity import MESH_IDENTITY, origin_of
from mesh.kinds.security.secrets import GLOBAL_SECRET
from mesh.proxies.credential import Credential as ProxyToken
from mesh.proxies.credential import credential_in
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.reader import Reader
from mesh.records import GLOBAL_LINK
from mesh.records.links import LinkStatus
from mesh.resource import SERVICE_TAG, Resource, ResourceKey
from observe.diagnosis.certificate_files import certificate_files
from xds.model.identity.admin_tls import ADMIN_CA

# The shipped alerts have the same times, but give ACME clients until 14 days before to renew a resource's certificate.
CERTIFICATE_NOTICE_S = 30 * 86_400
TOKEN_NOTICE_S = 14 * 86_400
# A token is renewed with half of its lifetime left; with less than this share, its renewal has failed.
OVERDUE_SHARE = 0.25
_LAST_S = (
    253_402_214_400  # the end of the year 9999; the times of tokens and of other zones can be any number
)
# A certificate that was just issued by a machine whose clock is ahead is no problem.
_SKEW_S = 60.0
_REPLACE = "replace it with a renewed one, together with its chain"
_RENEW_INTERMEDIATE = (
    "renew the intermediate in the external CA; "
    "the problem clears when a proxy gets a certificate from the new one"
)

type Credential = Literal["certificate", "ca", "token"]

type ProxyTokens = Iterable[tuple[ResourceKey, ProxyToken]]


class Expiration(NamedTuple):
    """The expiry of a certificate, CA or token.

    Attributes:
        type: The kind of the resource that has the credential, or "Replica" for a certificate file.
        name: The name of that resource, or the replica's ID.
        expires_s: The expiry time, in Unix seconds.
        notice_s: How many seconds before the expiry to start warning, or None for a revoked token.
        renews: Whether the token is renewed automatically.
        source: The certificate's file or field, the CA's backend name, or a description of the join token.
        begins_s: The time from which the whole chain is valid.
        ends_with_issuer: Whether a CA of the chain expires before the certificate itself.
        is_external: Whether it is an intermediate that only an external CA has.
        has_alternative: Whether it is a CA in a bundle that has a valid one, so that it may be unused.
        service: The gateway or external service whose calls need it.
    """

    credential: Credential
    type: str
    mesh: str
    name: str
    expires_s: float
    notice_s: float | None = CERTIFICATE_NOTICE_S
    renews: bool = False
    source: str = ""
    begins_s: float = 0.0
    ends_with_issuer: bool = False
    is_external: bool = False
    has_alternative: bool = False
    service: str = ""

    def is_early(self, now_s: float) -> bool:
        """Return whether the certificate is needed, but not valid yet. A bundle may contain its next CA in advance."""
        return self.begins_s > now_s + _SKEW_S and not self.has_alternative

    def is_announced(self, now_s: float) -> bool:
        if self.is_early(now_s):
            return True
        return self.notice_s is not None and self.expires_s - now_s < self.notice_s

    def describe(self, now_s: float) -> str:
        """Return a phrase such as "expires in 20 days (2027-01-31 12:00 UTC)", as of the Unix time `now_s`."""
        if self.is_early(now_s):
            return f"is not valid before {datetime.fromtimestamp(self.begins_s, UTC):%Y-%m-%d %H:%M} UTC"
        left_s, end = self.expires_s - now_s, datetime.fromtimestamp(self.expires_s, UTC)
        units = ((86_400, "days"), (3600, "hours"), (60, "minutes"))
        size, unit = next((candidate for candidate in units if left_s >= 2 * candidate[0]), (1, "seconds"))
        state = "has expired" if left_s <= 0 else f"expires in {int(left_s // size)} {unit}"
        return f"{state} ({end:%Y-%m-%d %H:%M} UTC)"


def expirations(context: Context, reader: Reader) -> Iterator[Expiration]:
    """Yield the expiry of all CAs and tokens, and of this replica's certificate files. Unreadable ones are skipped."""
    for path in certificate_files(context.config):
        with contextlib.suppress(OSError, ValueError):
            yield of_file(context.config.raft.node_id, path, read_certificates(path), time.time())
    yield from of_resources(context, reader, _recorded_tokens(reader))


def of_resources(context: Context, reader: Reader, tokens: ProxyTokens) -> Iterator[Expiration]:
    """Yield the expiry of the cluster's certificates, CAs, the tokens for joining and zones, and `tokens`."""
    yield from of_certificates(
        reader, context.source_files.read, context.services.get_or_create(CertificateIndex), time.time()
    )
    yield from _of_global_link(context.own_zone, reader)
    # Tokens are renewed without a quorum too, but that cannot be recorded.
    yield from (
        expiration
        for expiration in _of_proxies(reader, tokens)
        if not (expiration.renews and context.live.stale_reason)
    )
    yield from _of_join_tokens(reader)
    for link in known_links(context.config, reader):
        if link.token_expires_s:
            yield _of_zone_token(link)


def diagnose_expirations(expirations: Iterable[Expiration], now_s: float) -> Iterator[Diagnostic]:
    """Yield a diagnostic for each credential that has expired or is about to, as of the Unix time `now_s`."""
    of_resource: dict[tuple[str, Subject], list[Expiration]] = defaultdict(list)
    for expiration in expirations:
        if not expiration.is_announced(now_s):
            continue
        subject = (
            expiration.type,
            expiration.mesh,
            expiration.name,
            expiration.name if expiration.type == "Zone" else "",
        )
        state, is_over = expiration.describe(now_s), expiration.expires_s <= now_s
        if expiration.credential == "certificate" or expiration.is_early(now_s):
            of_resource[_certificate_code(expiration, now_s), subject].append(expiration)
        elif expiration.type == "GlobalSecret":
            yield diagnostic("admin-ca-expiring", subject, f"has a CA that {state}")
        elif expiration.credential == "ca":
            code = "authority-expired" if is_over else "authority-expiring"
            which = "an intermediate CA" if expiration.is_external else "a CA"
            problem = diagnostic(code, subject, f"has {which} that {state}")
            yield replace(problem, remedy=_RENEW_INTERMEDIATE) if expiration.is_external else problem
        elif expiration.type == "Mesh":
            yield diagnostic(
                "join-token-ending", subject, f"has a join token that {state}", expiration.source
            )
        else:
            why = "was not renewed" if expiration.renews else "is not renewed automatically"
            code = "token-expired" if is_over else "token-expiring"
            yield diagnostic(code, subject, f"has a token that {why}, and {state}")
    # A problem is identified by its code and subject, so the certificates of one resource share it.
    for (code, subject), items in of_resource.items():
        yield _certificate_problem(code, subject, items, now_s)


def _certificate_code(expiration: Expiration, now_s: float) -> str:
    if expiration.is_early(now_s):
        return "certificate-not-yet-valid"
    is_over = expiration.expires_s <= now_s and not expiration.has_alternative
    return "certificate-expired" if is_over else "certificate-expiring"


def _certificate_problem(
    code: str, subject: Subject, items: Sequence[Expiration], now_s: float
) -> Diagnostic:
    # In a warning, the next expiry matters more than an expired root that has an alternative.
    first = min(items, key=lambda item: (item.expires_s <= now_s, item.expires_s))
    which = "a certificate chain with a CA" if first.ends_with_issuer else "a certificate"
    detail = first.source + (f", and {len(items) - 1} more" if len(items) > 1 else "")
    problem = diagnostic(code, subject, f"has {which} that {first.describe(now_s)}", detail, first.service)
    if code == "certificate-expired":
        problem = replace(problem, since=rfc3339(int(first.expires_s) * 1000))
    return problem if first.is_early(now_s) else replace(problem, remedy=_REPLACE)


# --- certificates ---------------------------------------------------------------------------


def of_file(replica: str, path: Path, pem: bytes, now_s: float) -> Expiration:
    """Return the expiry of the certificates in `pem`, read from `path`. Raise ValueError if it has none."""
    chains = chains_in(pem)
    if not chains:
        raise ValueError("it contains no PEM certificate")
    # A file of CAs may be the system's bundle, in which some root has always expired.
    leaves = [chain for chain in chains if not chain.is_ca]
    chain = min(leaves) if leaves else max(chains, key=lambda root: (root.is_valid(now_s), root))
    return _of_chain("certificate", ("Replica", "", replica), chain, str(path))


def _of_chain(credential: Credential, subject: tuple[str, str, str], chain: Chain, source: str) -> Expiration:
    return Expiration(
        credential,
        *subject,
        _bounded(chain.expires_s),
        source=source,
        begins_s=_bounded(chain.begins_s),
        ends_with_issuer=chain.ends_with_issuer,
    )


def of_certificates(
    reader: Reader, read_file: ReadFile, index: CertificateIndex, now_s: float
) -> Iterator[Expiration]:
    """Yield the expiry of the CAs that issue for proxies, and of all other certificates in resources."""
    issuing = list(_of_cas(reader, read_file))
    yield from issuing
    owners = {(ca.type, ca.mesh, ca.name) for ca in issuing}
    ends = {(ca.mesh, ca.expires_s) for ca in issuing}
    for resource, fields in index.find(reader):
        # A generated MeshTrust repeats the CA of its identity, unless that is in another zone.
        is_generated = resource.kind == "MeshTrust" and origin_of(resource)
        for item in _of_fields(resource, fields, now_s):
            is_repeated = is_generated and (item.mesh, item.expires_s) in ends
            if not is_repeated and (item.type, item.mesh, item.name) not in owners:
                yield item


def _of_fields(resource: Resource, fields: Sequence[Found], now_s: float) -> Iterator[Expiration]:
    subject = resource.kind, resource.name if resource.kind == "Mesh" else resource.mesh, resource.name
    usable = {field.bundle for field in fields if any(chain.is_valid(now_s) for chain in field.chains)}
    service = _service_of(resource)
    for field in fields:
        # A root that has expired must not hide the next one.
        invalid = [chain for chain in field.chains if not chain.is_valid(now_s)]
        valid = [chain for chain in field.chains if chain.is_valid(now_s)]
        for chain in (*invalid[:1], *valid[:1]):
            item = _of_chain("certificate", subject, chain, field.source)
            yield item._replace(service=service, has_alternative=chain.is_ca and field.bundle in usable)


def _service_of(resource: Resource) -> str:
    if resource.kind == "MeshGateway" and resource.spec.selectors:
        return str((resource.spec.selectors[0].match or {}).get(SERVICE_TAG, ""))
    return resource.display_name if resource.kind == "MeshExternalService" else ""


def _of_cas(reader: Reader, read_file: ReadFile) -> Iterator[Expiration]:
    for owner in (*MESH.list(reader), *MESH_IDENTITY.list(reader)):
        with contextlib.suppress(InvalidCa, Unreadable, ValueError):
            if backend := backend_of_issuer(reader, f"{owner.mesh}/{owner.name}".lstrip("/"), read_file):
                mesh = owner.mesh or owner.name
                item = _of_chain(
                    "ca",
                    (owner.kind, mesh, owner.name),
                    min(chains_in(backend.pair.certificate)),
                    backend.name,
                )
                signer_s = _end_of_intermediates(reader, mesh, backend.name) if backend.external else math.inf
                yield (
                    item._replace(expires_s=signer_s, is_external=True) if signer_s < item.expires_s else item
                )
    if admin := GLOBAL_SECRET.get(reader, "", ADMIN_CA):
        for chain in chains_in(admin.spec.value())[:1]:
            yield _of_chain("ca", admin.key, chain, ADMIN_CA)


def _end_of_intermediates(reader: Reader, mesh: str, backend: str) -> float:
    """Return the earliest expiry of the chains with which an external CA last signed in each zone; else infinity."""
    newest: dict[str, tuple[str, str]] = {}
    for insight in DATAPLANE_INSIGHT.list(reader, mesh):
        mtls = insight.spec.mtls
        if mtls and mtls.issued_backend == backend:
            issued = mtls.last_certificate_regeneration or "", mtls.issuer_expiration_time or ""
            newest[insight.zone] = max(issued, newest.get(insight.zone, issued))
    end_s = math.inf
    for _, expires in newest.values():
        with contextlib.suppress(ValueError):  # a root has signed it, or another zone has sent anything
            end_s = min(end_s, _bounded(datetime.fromisoformat(expires).timestamp()))
    return end_s


def _of_global_link(zone: str, reader: Reader) -> Iterator[Expiration]:
    link = GLOBAL_LINK.get(reader)
    if link is not None and not link.skip_verify:
        for chain in chains_in(link.ca.encode())[-1:]:
            yield _of_chain("certificate", ("Zone", "", zone), chain, "the CA of Global, from zone join")


# --- tokens ---------------------------------------------------------------------------------


def expiring_tokens(tokens: Mapping[ResourceKey, ProxyToken], now_s: float) -> ProxyTokens:
    """Return the proxy tokens that have expired, or are close enough to expiry for a warning, at a Unix time."""
    return sorted(
        (key, token)
        for key, token in tokens.items()
        if token.expires is not None and token.expires - now_s < _notice_s(token)
    )


def _notice_s(token: ProxyToken) -> float:
    return min(token.renewed_for * OVERDUE_SHARE, TOKEN_NOTICE_S) if token.renewed_for > 0 else TOKEN_NOTICE_S


def _of_zone_token(link: LinkStatus) -> Expiration:
    expires_s, notice_s = _bounded(link.token_expires_s), float(TOKEN_NOTICE_S)
    if link.token_renews and link.connected:
        notice_s = 0  # its token may be for a minute
    elif link.token_renews and link.since:
        # Its lifetime is not recorded, but its renewal is due before half of what was left has passed.
        left_s = expires_s - datetime.fromisoformat(link.since).timestamp()
        notice_s = min(max(left_s / 2, 0), notice_s)
    return Expiration("token", "Zone", "", link.zone, expires_s, notice_s, link.token_renews)


def _recorded_tokens(reader: Reader) -> ProxyTokens:
    for kind, insight_kind in INSIGHT_OF_KIND.items():
        for insight in reader.list(insight_kind):
            yield ResourceKey(kind, insight.mesh, insight.name), credential_in(insight)


def _of_proxies(reader: Reader, tokens: ProxyTokens) -> Iterator[Expiration]:
    revocations = cache(lambda mesh: read_revocations(reader, of_proxies(mesh)))
    for key, token in tokens:
        if token.expires is not None:
            notice_s = None if revocations(key.mesh).covers(token.claims) else _notice_s(token)
            yield Expiration("token", *key, _bounded(token.expires), notice_s, token.renewed_for > 0)


def _of_join_tokens(reader: Reader) -> Iterator[Expiration]:
    for token_id, uses in join_tokens_in_use(reader):
        if uses.count < uses.limit:
            notice_s = min((uses.expires_s - uses.issued_s) * OVERDUE_SHARE, TOKEN_NOTICE_S)
            source = describe_join_token(token_id, uses)
            yield Expiration(
                "token", "Mesh", uses.mesh, uses.mesh, _bounded(uses.expires_s), notice_s, source=source
            )


def _bounded(time_s: float) -> float:
    return min(time_s, _LAST_S) if time_s > 0 else 0
