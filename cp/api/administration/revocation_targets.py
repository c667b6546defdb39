"""Find out that a revocation would miss its target, so that a mistyped name or ID is not reported as revoked."""

from collections.abc import Collection, Sequence

from cp.auth.issued.holders import Holder, has_revoked_token
from cp.auth.issued.records import keys_of
from cp.auth.login.identity import PREFIX as LOGIN_PREFIX
from cp.auth.tokens import Keys
from cp.auth.users import ADMIN
from mesh.errors import closest
from mesh.proxies.credential import Credential, credential_in
from mesh.records import ISSUED_TOKEN
from mesh.records.tokens import IssuedToken
from mesh.view import View
from mesh.wording import some_of
from raftmesh_api.tokens import TokenRevocation, is_whole_id

_OTHERWISE = "If you mean a token that was signed offline, by Kuma or by an earlier release, add --unrecorded"


def missed_target(view: View, asked: TokenRevocation, keys: Keys, holders: Sequence[Holder]) -> str:
    """Return why a revocation by ID or name would not end the access that it is meant to, with a remedy; or "".

    Args:
        holders: The instances that have tokens of `keys`.
    """
    records = [token for token in ISSUED_TOKEN.values(view) if keys_of(token) == keys]
    tokens: list[IssuedToken | Credential] = [
        *records,
        *(credential_in(holder.insight) for holder in holders),
    ]
    if asked.id:
        return _missed_id(asked.id, {token.id for token in tokens})
    names = {token.name for token in tokens} - {""}
    if asked.type == "user":
        if asked.name.startswith(LOGIN_PREFIX):  # the tokens of logins have no records
            return ""
        names |= {ADMIN.name, *(issuer for token in ISSUED_TOKEN.values(view) for issuer in token.issuers)}
    elif asked.type == "zone":
        names |= {zone.name for zone in view.list("Zone")}
    elif spared := _spared_proxy(view, asked, holders):
        return spared
    if asked.name in names:
        return ""
    place = f' in the mesh "{asked.mesh}"' if asked.mesh else ""
    meant = _proxies_of(view, asked) or list(filter(None, [closest(asked.name, names)]))
    remedy = f"did you mean {some_of(meant)}?" if meant else "see `raftmesh get tokens` for names and meshes."
    return f'name: no known {asked.type} token{place} was issued for "{asked.name}"; {remedy} {_OTHERWISE}'


def _missed_id(token_id: str, known: Collection[str]) -> str:
    if token_id in known or is_whole_id(token_id):
        return ""
    meant = sorted(each for each in known if each.startswith(token_id))
    remedy = f"did you mean {some_of(meant)}?" if meant else "see `raftmesh get tokens`."
    return f'id: "{token_id}" is not the whole ID of a known token; {remedy} {_OTHERWISE}'


def _spared_proxy(view: View, asked: TokenRevocation, holders: Sequence[Holder]) -> str:
    for instance, insight in holders:
        token = credential_in(insight)
        if instance.name == asked.name != token.name and not has_revoked_token(view, insight):
            return (
                f'name: the token of "{asked.name}" was not issued for that name, so the proxy would keep calling; '
                f"run `raftmesh revoke dataplane {asked.name} -m {asked.mesh}`, or revoke the token for all that "
                f"share it with `raftmesh revoke dataplane-token --id {token.id} -m {asked.mesh}`"
            )
    return ""


def _proxies_of(view: View, asked: TokenRevocation) -> list[str]:
    """Return the proxies of the service that has the requested name."""
    keys = view.lookup("dataplane_by_service", asked.mesh, asked.name)
    names = {proxy.display_name for key in keys if (proxy := view.get(*key)) is not None}
    return sorted(names - {asked.name})
