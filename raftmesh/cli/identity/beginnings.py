"""The rollout that each command begins: its old side and its new one. All raise CommandError if there is none."""

from __future__ import annotations

import base64
import re
from collections.abc import Callable
from itertools import count
from typing import NamedTuple

from cryptography import x509

from cp.pki.certificates.ca_backends import BUILTIN, ca_settings, cert_secret, key_secret
from cp.pki.certificates.x509 import Pair, key_id, new_ca
from cp.write.provided_cas import PROVIDED, pair_errors
from mesh.formats.pem import certificates_in
from mesh.kinds.mesh import EXTERNAL_TYPES
from mesh.kinds.proxies.meshgateway import MESH_GATEWAY
from mesh.kinds.security.meshidentity import bundled_of, ca_secret_names, generated_names
from mesh.kinds.security.rollout import Issuer, Rollout
from mesh.kinds.security.secrets import SECRET
from mesh.proxies.coverage import intended_identity, needs_identity
from mesh.resource import DISPLAY_NAME, WORKLOAD, Resource
from raftmesh.cli.errors import CommandError
from raftmesh.cli.identity.kubernetes import is_owned
from raftmesh.cli.identity.steps import Document, MeshState, announcer_name, document_of
from xds.model.inputs.cross_mesh_listeners import enabled_roots

MIGRATE, BACK, ROTATE = "migrate-identity", "migrate-identity --back", "rotate-ca"
PATH_BY_SERVICE = "/service/{{ .Service }}"
_GENERATED = {"autogenerate": {"enabled": True}, "insecureAllowSelfSigned": True}


class Replacement(NamedTuple):
    """The CA to rotate to. type: of the backend, "" to tell by the rest. certificate, key: PEM. external: a name
    in the setting `externalAuthorities`. current: PEM of the old CA, if only the control plane can read it."""

    type: str = ""
    certificate: bytes = b""
    key: bytes = b""
    external: str = ""
    current: bytes = b""


def to_identity(
    state: MeshState, identity: Document | None = None, *, keep_mtls: bool = False
) -> Rollout | None:
    """From `Mesh.mtls` to an identity; by default to a generated one for all proxies that have none. None if done."""
    backend = _backend(state)
    left = [
        each
        for each in filter(needs_identity, state.all("Dataplane"))
        if intended_identity(state.view, each, on_global=state.on_global) is None
    ]
    is_covered = not left and bool(_issuing(state))
    if (
        is_covered
        and identity is not None
        and state.view.get("MeshIdentity", state.mesh, identity["name"]) is None
    ):
        raise CommandError(
            "--from: required, since all proxies have a MeshIdentity; specify the one to replace"
        )
    if is_covered and (backend is None or keep_mtls):
        return None
    if backend is None:
        raise CommandError(
            f"mesh {state.mesh!r} uses plaintext; enable mtls in the Mesh first, then retry. STRICT rejects clients "
            "without a proxy: see `raftmesh docs howto/switch-mtls-on`"
        )
    identities = () if is_covered else (_new(state, identity or _default_identity(state, left)),)
    return Rollout(MIGRATE, Issuer(backend), Issuer(backend if keep_mtls else None, identities=identities))


def to_mesh_ca(state: MeshState) -> Rollout | None:
    """From all identities back to `Mesh.mtls`: to the backend that it lists, or a builtin one. None if done."""
    identities = tuple(_stored(state, each) for each in _issuing(state))
    if not identities:
        return None
    listed = document_of(state.resource).get("mtls", {}).get("backends") or [
        {"name": "ca-1", "type": BUILTIN}
    ]
    # Proxies with an identity are strict unless a MeshTLS says otherwise, and stay so.
    backend = _backend(state) or listed[0] | {"mode": "STRICT"}
    return Rollout(BACK, Issuer(_backend(state), identities=identities), Issuer(backend))


def between_identities(state: MeshState, name: str, identity: Document) -> Rollout:
    """From one identity to another, e.g. with other templates."""
    old = Issuer(identities=(_stored(state, _identity(state, name, "--from")),))
    return Rollout(MIGRATE, old, Issuer(identities=(_new(state, identity),)))


def rotation(state: MeshState, identity: str, replacement: Replacement, now_s: float) -> Rollout:
    """To a new authority: of an identity; without a name, of `Mesh.mtls`, or else of the only identity."""
    kind = replacement.type or (PROVIDED if replacement.certificate or replacement.key else "")
    replacement = replacement._replace(type=kind)
    _check(replacement, now_s)
    backend, identities = _backend(state), _issuing(state)
    if not identity and backend is not None:
        return _rotate_mesh_ca(state, backend, replacement, now_s)
    if not identity and len(identities) != 1:
        names = ", ".join(each.name for each in identities)
        raise CommandError(
            f"--identity: required; one of {names}" if names else f"mesh {state.mesh!r} has no CA"
        )
    return _rotate_identity(
        state, _identity(state, identity or identities[0].name, "--identity"), replacement
    )


# --- CAs -----------------------------------------------------------------------------


def _check(replacement: Replacement, now_s: float) -> None:
    kind, is_external = replacement.type, replacement.type in EXTERNAL_TYPES
    for flag, given, is_needed in (
        ("--cert-file", replacement.certificate, is_external or kind == PROVIDED),
        ("--key-file", replacement.key, kind == PROVIDED),
        ("--authority", replacement.external, is_external),
    ):
        if bool(given) != is_needed:
            raise CommandError(
                f"{flag}: {'required' if is_needed else 'has no effect'} with --type {kind or BUILTIN}"
            )
    chain = certificates_in(replacement.certificate)
    if replacement.certificate and not chain:
        raise CommandError("--cert-file: contains no PEM certificate")
    for error in pair_errors("--cert-file", b"".join(chain), replacement.key) if kind == PROVIDED else ():
        raise CommandError(f"{error.field}: {error.reason}")
    for certificate in map(x509.load_pem_x509_certificate, chain):
        begin, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
        if not begin.timestamp() <= now_s < end.timestamp():
            raise CommandError(f"--cert-file: is only valid from {begin} to {end}")


def _rotate_mesh_ca(state: MeshState, backend: Document, replacement: Replacement, now_s: float) -> Rollout:
    """A builtin CA is replaced inside its Secrets, so that the Mesh stays as its owner has it."""
    mesh, kind, old_name = state.mesh, replacement.type or BUILTIN, backend["name"]
    if not replacement.type and backend["type"] != BUILTIN:
        raise CommandError(f"the CA is of type {backend['type']}; give --cert-file and --key-file, or --type")
    current = certificates_in(enabled_roots(state.view, mesh), replacement.current)
    if not current:
        raise CommandError("--current-cert-file: required, since no Secret has the CA certificate")
    pair = Pair(b"".join(certificates_in(replacement.certificate)), replacement.key)
    if kind == BUILTIN:
        bits, lifetime_s = ca_settings(state.resource.spec.enabled_ca)
        pair = new_ca(f"{mesh[:48]} {int(now_s)}", now_s, lifetime_s, uri=f"spiffe://{mesh}", bits=bits)
    _check_distinct(current, pair.certificate)
    new = backend
    if (kind, backend["type"]) != (BUILTIN, BUILTIN):
        name = _successor(
            old_name, lambda each: bool(_stored_secrets(state, _secret_names(mesh, kind, each)))
        )
        new = {field: value for field, value in backend.items() if field != "conf"} | {
            "name": name,
            "type": kind,
        }
    names = _secret_names(mesh, kind, new["name"])
    if kind != BUILTIN:
        signer = {"key": {"secret": names[1]}} if kind == PROVIDED else {"authority": replacement.external}
        new["conf"] = {"cert": {"secret": names[0]}, **signer}
    return Rollout(
        ROTATE,
        Issuer(backend, _stored_secrets(state, _secret_names(mesh, backend["type"], old_name))),
        Issuer(new, _secrets(names, pair)),
        step="trust",
        roots=b"".join(certificates_in(*current, pair.certificate)).decode(),
        cross_mesh=has_cross_mesh_gateway(state),
    )


def _check_distinct(current: list[bytes], chain: bytes) -> None:
    """Envoy looks for an issuer by its name and its key identifier, and only tries the first that it finds."""
    new = x509.load_pem_x509_certificate(chain)
    for old in map(x509.load_pem_x509_certificate, current):
        if (
            old.subject == new.subject
            and old.public_key() != new.public_key()
            and not (key_id(old) and key_id(new))
        ):
            raise CommandError(
                "--cert-file: must have a different subject from the old CA, because one of them has no key "
                "identifier"
            )


def _rotate_identity(state: MeshState, identity: Resource, replacement: Replacement) -> Rollout:
    """The proxies move to a second identity with the same IDs: each zone generates its own CA for it."""
    bundled, old = bundled_of(identity), _stored(state, identity)
    if bundled is None or replacement.type in EXTERNAL_TYPES or replacement.current:
        raise CommandError(f"MeshIdentity {identity.name!r}: only a bundled CA with its key can be rotated")
    if bundled.ca is not None and not replacement.type:
        raise CommandError("the CA is provided; give --cert-file and --key-file, or --type builtin")
    # The successor of a copy from Kubernetes is an object of the same namespace.
    suffix = f".{identity.namespace}" if is_owned(state, identity) else ""
    name = _successor(identity.name.removesuffix(suffix), lambda each: _is_taken(state, each + suffix))
    settings = {
        k: v for k, v in old["spec"]["provider"]["bundled"].items() if k not in ("ca", "autogenerate")
    }
    secrets = _secrets(generated_names(name), Pair(replacement.certificate, replacement.key))
    if secrets:
        certificate, key = (
            {"type": "Secret", "secretRef": {"kind": "Secret", "name": each}} for each in secrets
        )
        settings["ca"] = {"certificate": certificate, "privateKey": key}
    # Only its own MeshTrust shows that the new CA is trusted.
    settings |= {"meshTrustCreation": "Enabled"} | ({} if secrets else _GENERATED)
    new = old | {
        "name": name + suffix,
        "spec": old["spec"] | {"provider": {"type": "Bundled", "bundled": settings}},
    }
    is_ours = bundled.ca is not None and ca_secret_names(identity) == generated_names(
        identity.name.removesuffix(suffix)
    )
    old_secrets = _stored_secrets(state, ca_secret_names(identity)) if is_ours else {}
    return Rollout(ROTATE, Issuer(None, old_secrets, (old,)), Issuer(None, secrets, (new,)))


def has_cross_mesh_gateway(state: MeshState) -> bool:
    """Return whether a gateway of any mesh accepts proxies of other meshes."""
    confs = (each.spec.conf for each in MESH_GATEWAY.list(state.view))
    return any(listener.cross_mesh for conf in confs if conf for listener in conf.listeners)


def _secret_names(mesh: str, kind: str, backend: str) -> tuple[str, str]:
    if kind == BUILTIN:
        return cert_secret(mesh, backend), key_secret(mesh, backend)
    return f"{mesh}.ca-provided-cert-{backend}", f"{mesh}.ca-provided-key-{backend}"


def _secrets(names: tuple[str, str], pair: Pair) -> dict[str, str]:
    named = zip(names, (pair.certificate, pair.key), strict=True)
    return {name: base64.b64encode(data).decode() for name, data in named if data}


def _stored_secrets(state: MeshState, names: tuple[str, str]) -> dict[str, str]:
    return {name: found.spec.data for name in names if (found := SECRET.get(state.view, state.mesh, name))}


def _successor(name: str, is_taken: Callable[[str], bool]) -> str:
    """The next free name: `ca-2` after `ca-1` or `ca`."""
    numbered = re.fullmatch(r"(.+)-([0-9]+)", name)
    stem, last = (numbered[1], int(numbered[2])) if numbered else (name, 1)
    return next(each for number in count(last + 1) if not is_taken(each := f"{stem}-{number}"))


# --- documents -------------------------------------------------------------------------------


def _backend(state: MeshState) -> Document | None:
    return document_of(state.resource)["mtls"]["backends"][0] if state.resource.spec.enabled_ca else None


def _issuing(state: MeshState) -> list[Resource]:
    return [each for each in state.all("MeshIdentity") if each.spec.provider is not None]


def _identity(state: MeshState, name: str, flag: str) -> Resource:
    by_name = {each.name: each for each in _issuing(state)}
    if found := [each for each in by_name.values() if each.display_name == name and is_owned(state, each)]:
        return found[0]
    if name not in by_name:
        raise CommandError(
            f"{flag} {name}: no such MeshIdentity with a provider; there are: {', '.join(by_name) or 'none'}"
        )
    return by_name[name]


def _stored(state: MeshState, identity: Resource) -> Document:
    """The document of an identity, from which those of others can be made."""
    if state.on_global and identity.origin == "zone":
        raise CommandError(
            f"MeshIdentity {identity.display_name!r} belongs to zone {identity.zone}; change it there"
        )
    labels = {label: value for label, value in identity.labels.items() if label != DISPLAY_NAME}
    return document_of(identity) | {"labels": labels}


def _is_taken(state: MeshState, name: str) -> bool:
    keys = (("MeshIdentity", name), ("MeshIdentity", announcer_name(name)), ("MeshTrust", name))
    return any(state.view.get(kind, state.mesh, each) for kind, each in keys)


def _new(state: MeshState, identity: Document) -> Document:
    if _is_taken(state, identity["name"]):
        raise CommandError(
            f"a MeshIdentity or MeshTrust {identity['name']!r} already exists; choose another name"
        )
    return identity


def _default_identity(state: MeshState, proxies: list[Resource]) -> Document:
    """Its IDs name workloads, as those of Kuma do; services, if a proxy has no such label."""
    spec: Document = {
        "selector": {"dataplane": {"matchLabels": {}}},
        "provider": {"type": "Bundled", "bundled": _GENERATED},
    }
    if any(WORKLOAD not in each.labels for each in proxies):
        spec["spiffeID"] = {"path": PATH_BY_SERVICE}
    name = _successor("identity-0", lambda each: _is_taken(state, each))
    return {"type": "MeshIdentity", "mesh": state.mesh, "name": name, "spec": spec}
