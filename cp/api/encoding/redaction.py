"""Decides what is redacted from a resource for one user.

Credentials are shown to those who may change the resource. Keys also need the right to read the Secrets of its mesh.
The keys with which the control plane signs need the right to read those of all meshes: with one, a user can pose as any
proxy of the mesh, even after losing the role.
"""

from collections.abc import Iterator
from functools import partial
from itertools import chain, count

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm

from cp.api.encoding.events import Versions, resource_of
from cp.auth.private_keys import load_private_key
from cp.auth.requester import Requester
from cp.auth.roles import Edit
from cp.auth.users import mesh_of, own_meshes
from cp.http_errors import Problem
from cp.pki.certificates.x509 import host_names, is_ca
from cp.runtime.settings.schema import Config
from cp.runtime.settings.security_profile import is_strict
from cp.runtime.view.live import LiveView
from cp.write.enforcement import binding
from cp.write.needed_secrets import needed_secrets
from cp.write.plan import WriteContext
from mesh.redaction import HIDDEN, Hide, may_hold, redact_resource
from mesh.registry import KINDS, POLICY_KINDS
from mesh.resource import Resource, ResourceKey
from mesh.signing_secrets import CA_KINDS, signs
from mesh.view import View
from raftstore.types import Event
from xds.model.inputs.secret_material import split_pem


class Redaction:
    """What one user may not see. Each method uses the rights that the user has at the time of the call."""

    def __init__(self, requester: Requester, config: Config, live: LiveView) -> None:
        self._requester, self._config, self._live = requester, config, live
        self._ca_keys: dict[str, list[object]] = {}

    @property
    def hides_nothing(self) -> bool:
        """Whether the user is an administrator of all meshes."""
        user = self._requester.user
        return self._requester.access.is_administrator(user) and own_meshes(user) is None

    def of(self, resource: Resource) -> Hide:
        """Return what is redacted from a resource that the user may read."""
        if not may_hold(resource.kind, Hide.ALL) or self.hides_nothing:
            return Hide.NOTHING
        if KINDS[resource.kind].admin_only:  # reading it takes the right to write it
            is_kept = resource.kind == "Secret" and not self._may_read_secrets("") and self._signs(resource)
            return Hide.KEYS if is_kept else Hide.NOTHING
        if not self._may_change(resource):
            return Hide.ALL
        if not may_hold(resource.kind, Hide.KEYS):
            return Hide.NOTHING
        mesh = "" if resource.kind in CA_KINDS else mesh_of(resource.key)
        return Hide.NOTHING if self._may_read_secrets(mesh) else Hide.KEYS

    def of_change(self, *versions: Resource | None) -> Hide:
        """Return what is redacted from a change of a resource: always its keys, because changes are forwarded."""
        holding = (version for version in versions if version and may_hold(version.kind, Hide.CREDENTIALS))
        return Hide.KEYS if self.hides_nothing or all(map(self._may_change, holding)) else Hide.ALL

    def of_event(self, event: Event, before: Versions | None) -> Hide:
        """Return what is redacted from an event of the log, and from its comparison with the versions `before`."""
        kind = event.key.kind
        if kind not in KINDS or not may_hold(kind, Hide.CREDENTIALS) or self.hides_nothing:
            return Hide.KEYS
        return self.of_change(resource_of(event), before.get(*event.key) if before is not None else None)

    def of_policies(self, view: View, mesh: str) -> View:
        """Return a view in which the policies of a mesh are redacted, for merging them.

        The placeholders are numbered, because rules with equal matches are merged into one.
        """
        if self.hides_nothing:
            return view
        numbers, placeholders = count(1), dict[str, str]()

        def placeholder(text: str) -> str:
            if text not in placeholders:
                placeholders[text] = f"{HIDDEN} #{next(numbers)}"
            return placeholders[text]

        kinds = (kind for kind in POLICY_KINDS if may_hold(kind, Hide.ALL))
        policies = (policy for kind in kinds for policy in view.list(kind, mesh))
        shown = (redact_resource(policy, self.of(policy), placeholder=placeholder) for policy in policies)
        return view.with_changes(view.index, ((policy.key, policy) for policy in shown))[0]

    def _may_change(self, resource: Resource) -> bool:
        """Return whether the user's rights suffice to write a resource as it is."""
        view = self._live.view
        if view.get(*resource.key) is not resource:
            return self._may_write(resource, view)
        # A list would otherwise authorize a write of each of its items, each time.
        question = resource.key, resource.version, is_strict(self._config, view)
        requester = self._requester
        return requester.access.remembered(requester.user, question, partial(self._may_write, resource, view))

    def _may_write(self, resource: Resource, view: View) -> bool:
        edit = Edit(resource, resource)
        try:
            self._requester.allowed(KINDS[resource.kind], resource.key, edit)
        except Problem:
            return False
        needed = chain(
            binding.needed_rights(WriteContext(view, self._config), edit),
            needed_secrets(edit, self._config, is_strict=is_strict(self._config, view)),
        )
        return all(self._requester.may_see(secret) for secret, _ in needed)

    def _may_read_secrets(self, mesh: str) -> bool:
        """Return whether the user may read all Secrets of a mesh; for "", those of all meshes."""
        return self._requester.may_see(ResourceKey("Secret", mesh, ""))

    def _signs(self, secret: Resource) -> bool:
        """Return whether a Secret has a key for tokens or that of a CA, even of one that the mesh does not use now."""
        view = self._live.view
        if signs(view, secret.mesh, secret.name) or signs(view, secret.mesh, secret.display_name):
            return True
        keys = split_pem(secret.spec.value()).keys
        if not keys:
            return False
        stored = view.get(*secret.key)
        if stored is None or stored.spec != secret.spec:
            return True  # what it was used for is no longer known
        if secret.mesh not in self._ca_keys:
            self._ca_keys[secret.mesh] = list(_public_ca_keys(view, secret.mesh))
        try:
            return any(load_private_key(key).public_key() in self._ca_keys[secret.mesh] for key in keys)
        except ValueError:
            return False


def _public_ca_keys(view: View, mesh: str) -> Iterator[object]:
    """Yield the public keys of the CA certificates in a mesh's Secrets."""
    for secret in view.list("Secret", mesh):
        try:
            certificates = x509.load_pem_x509_certificates(secret.spec.value())
            # The self-signed certificate of a server often claims to be a CA.
            yield from (
                certificate.public_key()
                for certificate in certificates
                if is_ca(certificate) and not host_names(certificate)
            )
        except ValueError, UnsupportedAlgorithm:
            continue
