"""The page on who may set each field, from the declarations in mesh/confinement."""

from collections.abc import Iterator

from mesh.confinement import effects
from mesh.confinement.declarations import KIND_EFFECTS, SPEC_CONDITIONS
from mesh.confinement.effects import Effect, Owner
from mesh.confinement.uses import all_fields
from mesh.registry import KINDS
from scripts.reference.markdown import table

_INTRODUCTION = """\
# Who may set each field

Every kind and field has a declared effect, and every effect lists the owners that may cause it
([Confinement](../howto/share-a-cluster.md#confinement)). Administrators and the system namespace may cause all
effects, and so may a zone within itself. A reference to a Secret also needs the right to read that Secret,
which no namespace has."""
_OWNERS = {
    Owner.MESH: "mesh owner",
    Owner.SERVICE: "service owner",
    Owner.NAMESPACE: "namespace",
    Owner.TRUSTED_NAMESPACE: "`trustedNamespaces`",
    Owner.ZONE_PROXY_NAMESPACE: "`zoneProxyNamespaces`",
    Owner.ZONE: "zone",
}


def _owners(owners: Owner) -> str:
    return ", ".join(_OWNERS[owner] for owner in owners) or "no owner"


def _effect_rows() -> Iterator[tuple[str, ...]]:
    for effect in vars(effects).values():
        if isinstance(effect, Effect) and effect is not effects.UNDECLARED:
            secrets = f"all {effect.secret_kind}s" if effect.secret_kind else ""
            yield effect.name, effect.description, _owners(effect.owners), _owners(effect.producers), secrets


def _field_rows() -> Iterator[tuple[str, ...]]:
    for kind, effect in sorted(KIND_EFFECTS.items()):
        yield f"[{kind}](kinds/{kind}.md)", "all", "", effect.name
        declarations = {"spec": SPEC_CONDITIONS.get(kind, ())}
        declarations |= {path: field.declaration for path, field in all_fields(KINDS[kind].spec_type)}
        for path, declaration in declarations.items():
            for declared in declaration:
                if isinstance(declared, Effect):
                    yield "", f"`{path}`", "", declared.name
                else:
                    yield "", f"`{path}`", declared.subject, declared.effect.name


def page() -> list[str]:
    """Return the paragraphs of the page."""
    heads = ["effect", "meaning", "in own proxies", "in callers' proxies", "API users need the right to"]
    return [
        _INTRODUCTION,
        "## Effects",
        table(heads, _effect_rows()),
        "## Kinds and fields",
        "A value has the effect of its kind, and those of all fields on its path.",
        table(["kind", "field", "only for", "effect"], _field_rows()),
    ]
