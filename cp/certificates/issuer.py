"""The identity provider of a worker: issues certificates from Mesh.mtls to the proxies connected to it.

    RenewalSchedule (what is due, pure)  ──>  a thread that signs  ──>  the proxy's secrets, reported to its source

Every worker issues for its own proxies, since its view has the authority's key: this needs no leader and no
round trip, and renewal continues without a quorum. Keys of proxies never enter the log. Another provider serves
proxies whose identity comes from a MeshIdentity (docs/adr/0017).
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Mapping
from typing import NamedTuple

from cp.certificates.authorities import ReadFile, backend_of
from cp.certificates.renewal_schedule import Entry, RenewalSchedule, Signer
from cp.certificates.signing import IssueRemotely, NotSigned, Signing, authority_of
from cp.certificates.source_files import NotReadYet, SourceFiles
from cp.certificates.x509 import KeyType, Leaf, NoAuthority
from cp.reconciliation.waiting import timer_s
from cp.view.live import LiveView
from mesh.reader import Reader
from mesh.view import Changes, View
from raftstore.types import Commit
from xds.envoy.inputs.identity_provider import Identity, authority_secret, certificate_secret
from xds.types import Encoded

log = logging.getLogger(__name__)

# Kinds that determine the authority of a mesh and its settings.
_DECISIVE = frozenset({"Mesh", "Secret", "MeshTLS"})


class Issued(NamedTuple):
    """The last certificate issued to a proxy: by which backend, when, and until when it is valid (Unix seconds)."""

    backend: str
    at_s: float
    expires_s: float


class Handle:
    """The certificates of one connected proxy."""

    def __init__(self, issuer: Issuer, entry: Entry, on_change: Callable[[], None]) -> None:
        self._issuer = issuer
        self.entry = entry
        self.on_change = on_change
        self._secrets: Mapping[str, Encoded] = {}

    def secrets(self) -> Mapping[str, Encoded]:
        return self._secrets

    def close(self) -> None:
        self._issuer.forget(self)

    def take(self, leaf: Leaf, roots: bytes) -> None:
        """Replace the certificate."""
        identity, pair = self.entry.identity, leaf.pair
        found = [certificate_secret(identity.identity_secret, pair.certificate, pair.key)]
        if identity.ca_secret:
            found.append(authority_secret(identity.ca_secret, roots))
        self._secrets = {secret.name: secret for secret in found}


class Issuer:
    """Implements xds.envoy.inputs.identity_provider.IdentityProvider. Used on the loop; `close` when the worker stops.

    now_s: returns Unix seconds, for the times in certificates. source_dir: `general.dataSourceDir`.
    """

    def __init__(
        self,
        live: LiveView,
        now_s: Callable[[], float] = time.time,
        *,
        source_dir: str = "",
        remotely: IssueRemotely | None = None,
    ) -> None:
        self._live = live
        self._files = SourceFiles(source_dir, self._look_again)
        self._now_s = now_s
        self._schedule = RenewalSchedule()
        self._handles: dict[Entry, Handle] = {}
        self._problems: dict[str, str] = {}
        self._issued: dict[tuple[str, str], Issued] = {}
        self._signing = Signing(now_s, remotely)
        self._timer: asyncio.TimerHandle | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._unsubscribe = live.subscribe(self._moved)

    @property
    def problems(self) -> Mapping[str, str]:
        """Meshes whose authority cannot issue, with the reason."""
        return self._problems

    def entries(self) -> list[Entry]:
        """The proxies that get certificates from this worker."""
        return [entry for entry in self._handles if uris_of(entry.identity)]

    def issued(self, mesh: str, dataplane: str) -> Issued | None:
        """The last certificate issued to a proxy that is connected to this worker."""
        return self._issued.get((mesh, dataplane))

    def open(self, identity: Identity, on_change: Callable[[], None]) -> Handle:
        """Start issuing for a proxy; `on_change` is called when its certificate is available."""
        if identity.provider:
            return Handle(self, Entry(identity, open=False), on_change)
        if self._schedule.signer(identity.mesh) is None:
            self._look(self._live.view, identity.mesh)
        entry = self._schedule.open(identity)
        handle = self._handles[entry] = Handle(self, entry, on_change)
        self._arm()
        return handle

    def forget(self, handle: Handle) -> None:
        """Remove a closed handle."""
        self._schedule.close(handle.entry)
        self._handles.pop(handle.entry, None)
        self._issued.pop(_proxy_of(handle.entry), None)

    def close(self) -> None:
        """Stop issuing."""
        self._unsubscribe()
        self._files.close()
        if self._timer is not None:
            self._timer.cancel()
        for task in self._tasks:
            task.cancel()
        self._signing.close()

    # --- who issues ---

    def _moved(self, view: View, changes: Changes, commit: Commit | None) -> None:
        touched = {key.mesh or key.name for key in changes.keys if key.kind in _DECISIVE}
        for mesh in touched & self._schedule.meshes:
            self._look(view, mesh)
        if touched:
            self._arm()

    def _look_again(self) -> None:
        """Check all meshes: a file may have changed."""
        for mesh in self._schedule.meshes:
            self._look(self._live.view, mesh)
        self._arm()

    def _look(self, view: View, mesh: str) -> None:
        try:
            known = self._schedule.signer(mesh)
            self._schedule.set_signer(mesh, signer_of(view, mesh, self._files.read, known))
            self._problems.pop(mesh, None)
        except NotReadYet:
            return
        except NoAuthority as error:
            self._schedule.set_signer(mesh, None)
            if self._problems.get(mesh) != str(error):
                log.warning("cannot issue certificates for mesh %s: %s", mesh, error)
            self._problems[mesh] = str(error)
        except Exception as error:  # it must not keep other meshes from their certificates
            log.exception("the authority of mesh %s cannot be used", mesh)
            self._problems[mesh] = repr(error)

    # --- issuing ---

    def _arm(self) -> None:
        """Issue the due certificates, and set the timer for the next one."""
        loop, now_s = asyncio.get_running_loop(), self._now_s()
        for entry, signer in self._schedule.due(now_s, loop.time()):
            task = loop.create_task(self._issue(entry, signer))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        times = [self._schedule.next_retry_s(), timer_s(self._schedule.next_renewal_s(), now_s)]
        if known := [each for each in times if each is not None]:
            self._timer = loop.call_at(max(min(known), loop.time()), self._arm)

    async def _issue(self, entry: Entry, signer: Signer) -> None:
        uris = uris_of(entry.identity)
        loop, lifetime_s = asyncio.get_running_loop(), signer.backend.leaf_lifetime_s
        try:
            leaf = await self._signing.issue(
                signer.authority, entry.identity.mesh, lifetime_s, uris, signer.key
            )
        except Exception as error:  # e.g. a tag value that is not valid in a URI, or an expired authority
            expected = isinstance(error, ValueError)
            pause_s = self._schedule.failed(entry, loop.time())
            log.log(
                logging.DEBUG if isinstance(error, NotSigned) else logging.ERROR,
                "cannot issue a certificate for %s.%s: %s; trying again in %.0f s",
                entry.identity.mesh,
                entry.identity.dataplane,
                error if expected else repr(error),
                pause_s,
                exc_info=None if expected else error,
            )
            self._arm()
            return
        self._schedule.issued(entry, signer, leaf, self._now_s())
        handle = self._handles.get(entry)
        if handle is not None:
            self._issued[_proxy_of(entry)] = Issued(signer.backend.name, self._now_s(), leaf.not_after_s)
            handle.take(leaf, signer.authority.roots)
            handle.on_change()
        self._arm()


def _proxy_of(entry: Entry) -> tuple[str, str]:
    return entry.identity.mesh, entry.identity.dataplane


def signer_of(reader: Reader, mesh: str, read_file: ReadFile, known: Signer | None = None) -> Signer | None:
    """The signer of a mesh; None without mTLS. Raises the errors of `backend_of`.

    known: the current signer, which is returned if nothing changed.
    """
    backend = backend_of(reader, mesh, read_file)
    if backend is None:
        return None
    key = key_type(reader, mesh)
    if known is not None and known.backend == backend:
        return known if known.key == key else Signer(backend, key, known.authority)
    return Signer(backend, key, authority_of(backend))


def key_type(reader: Reader, mesh: str) -> KeyType:
    """ECDSA, unless a MeshTLS of the mesh names only ciphers that require RSA."""
    for policy in reader.list("MeshTLS", mesh):
        spec = policy.spec
        for rule in (*(spec.rules or ()), *(spec.from_ or ())):
            ciphers = (rule.default and rule.default.tls_ciphers) or ()
            if ciphers and not any("ECDSA" in cipher for cipher in ciphers):
                return "rsa"
    return "ecdsa"


def uris_of(identity: Identity) -> list[str]:
    """The URIs in a proxy's certificate: one for each of its services, and one for each of its tags."""
    services = [f"spiffe://{identity.mesh}/{service}" for service in identity.services]
    return services + [f"kuma://{tag}/{value}" for tag, value in identity.tags]
