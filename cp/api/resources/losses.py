"""What a transaction would destroy beyond the obvious: keys that sign, and resources that go with a deleted one."""

from collections.abc import Iterable, Iterator

from cp.auth.requester import Requester
from cp.pki.controllers.identity_status import generated_secrets
from cp.write.plan import Plan
from cp.zones.removal import left_by
from kds.rules import token_keys
from mesh.kinds.security.meshidentity import ca_secret_names, origin_of
from mesh.records.record import RECORD_KIND
from mesh.registry import KINDS
from mesh.resource import Resource
from mesh.signing_secrets import signs
from mesh.view import View
from mesh.wording import some_of
from xds.model.identity.admin_tls import ADMIN_CA

NAMED_MAX = 20  # fits a screen: a mesh may contain thousands


def losses(requester: Requester, plan: Plan) -> Iterator[str]:
    """Yield a sentence for each key that a plan deletes or overwrites, and each deletion that takes others along."""
    asked = dict.fromkeys(result.key for result in plan.results)
    for key in asked:
        old, new = plan.base.get(*key), plan.reader.get(*key)
        if old is None:
            continue
        name = f'{key.kind} "{key.name}"' + (f' in mesh "{key.mesh}"' if key.mesh else "")
        verb = "deleting" if new is None else "changing"
        if (purpose := _purpose(plan.base, old)) and (new is None or new.spec != old.spec):
            yield f"{verb} {name} loses a key for {purpose}; what it has signed is then rejected"
        taken = [
            resource
            for resource in _dependents(plan, old, new)
            if resource.key not in asked
            and resource.kind != RECORD_KIND
            and not KINDS[resource.kind].read_only
        ]
        if taken:
            yield f"{verb} {name} also deletes {_listed(requester, plan.base, taken)}"


def _purpose(view: View, resource: Resource) -> str:
    """Return what the key in a resource signs or verifies; "" if it has no such key."""
    if token_keys.is_private(resource) or token_keys.is_public(resource.key):
        return "tokens"
    if (resource.kind, resource.name) == ("GlobalSecret", ADMIN_CA):
        return "the admin interfaces of proxies"
    return signs(view, resource.mesh, resource.name) if resource.kind == "Secret" else ""


def _dependents(plan: Plan, old: Resource, new: Resource | None) -> Iterator[Resource]:
    """Yield what is deleted because of a change, in its transaction or later by a controller."""
    base = plan.base
    if old.kind == "MeshIdentity" and plan.reader.get("Mesh", "", old.mesh) is not None:
        unused = set(ca_secret_names(old)) - set(ca_secret_names(new) if new else ())
        yield from (secret for secret in generated_secrets(base, old.mesh) if secret.name in unused)
        trust = base.get("MeshTrust", old.mesh, old.name)
        if new is None and trust is not None and origin_of(trust):
            yield trust
    elif new is None and old.kind == "Mesh":
        for kind in KINDS.values():
            yield from base.list(kind.name, old.name) if kind.scope == "mesh" else ()
    elif new is None and old.kind == "Zone" and plan.is_global:
        yield from filter(None, (base.get(*key) for key in left_by(base, old.name)))


def _listed(requester: Requester, view: View, resources: Iterable[Resource]) -> str:
    """Name the resources that the user may read, keys first, and count the others."""
    names, hidden = [], 0
    for resource in sorted(resources, key=lambda resource: (not _purpose(view, resource), resource.key)):
        key = resource.key
        if not requester.may_see(key):
            hidden += 1
        elif purpose := _purpose(view, resource):
            names.append(f'{key.kind} "{key.name}" (a key for {purpose})')
        else:
            names.append(f'{key.kind} "{key.name}"')
    unnamed = f"resources that you may not read ({hidden})" if hidden else ""
    return ", and ".join(filter(None, (some_of(names, NAMED_MAX), unnamed)))
