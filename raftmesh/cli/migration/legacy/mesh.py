"""One mesh of the source, and what its translation has produced so far: documents, and the differences to report."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property
from typing import Any, Literal, NamedTuple

from mesh.admission.validation import validate
from mesh.documents.codec import decode
from mesh.errors import BadRequest, Invalid
from mesh.kinds.removed import REMOVED
from mesh.resource import PROTOCOL_TAG, SERVICE_TAG
from mesh.wording import some_of

type Document = dict[str, Any]
type Given = Mapping[str, Any]
type Tags = Mapping[str, str]

TRANSLATED_FROM = "raftmesh.io/translated-from"
"""The label of each translation; its value is the legacy kind."""
NAMED_MAX = 20  # in one line; all are counted
HTTP_PROTOCOLS = ("http", "http2", "grpc")


class Difference(NamedTuple):
    """A change in a resource's behaviour that the migration causes.

    Attributes:
        effect: "breaks" if requests would fail, go elsewhere or escape a limit; "differs" if they might; "unused" if
            the resource has no effect in Kuma.
        text: The consequence and the remedy.
    """

    effect: Literal["breaks", "differs", "unused"]
    subject: str
    text: str


class OldMesh:
    """A source mesh with its resources, and the results of translating its legacy policies.

    Attributes:
        document: The Mesh resource.
        translations: The documents generated so far.
        sources: The (kind, name) of each legacy resource from which they were generated.
        references: The name of the MeshExternalService that replaces each ExternalService's service tag.
    """

    def __init__(self, document: Given, resources: Iterable[Document]) -> None:
        self.document = document
        self.name = str(document["name"])
        self._by_kind: dict[str, list[Document]] = defaultdict(list)
        for resource in resources:
            self._by_kind[resource["type"]].append(resource)
        self.translations: list[Document] = []
        self.sources: set[tuple[str, str]] = set()
        self.differences: dict[Difference, None] = {}
        self.references: dict[str, str] = {}

    def of(self, kind: str) -> list[Document]:
        """Return the resources of a kind."""
        return self._by_kind[kind]

    def in_force(self, kind: str) -> list[Document]:
        """Return the policies of a targetRef kind, except shadow policies."""
        return [
            policy
            for policy in self.of(kind)
            if (policy.get("labels") or {}).get("kuma.io/effect") != "shadow"
        ]

    def for_all_destinations(self, kind: str) -> Iterator[tuple[Document, Given]]:
        """Yield (policy, config) for the policies of a targetRef kind that apply to all outbounds of all sidecars."""
        for policy in filter(selects_all_sidecars, self.in_force(kind)):
            for element in policy["spec"].get("to") or ():
                if element["targetRef"]["kind"] == "Mesh":
                    yield policy, element.get("default") or {}

    @property
    def has_mtls(self) -> bool:
        return bool((self.document.get("mtls") or {}).get("enabledBackend"))

    def routing(self, setting: str) -> bool:
        return bool((self.document.get("routing") or {}).get(setting))

    @cached_property
    def newer_routes(self) -> list[Document]:
        """The MeshHTTPRoutes and MeshTCPRoutes for sidecars. Kuma ignores legacy policies at the outbounds of these."""
        routes = (*self.in_force("MeshHTTPRoute"), *self.in_force("MeshTCPRoute"))
        return [
            route for route in routes if route["spec"].get("to") and target_of(route)["kind"] != "MeshGateway"
        ]

    @cached_property
    def outbounds_ignore(self) -> str:
        """Why Kuma applies no legacy policy to the outbounds of sidecars; "" if it applies them."""
        if not self.of("TrafficRoute"):
            return "Kuma applies it to sidecars only in a mesh that has a TrafficRoute"
        route = next(filter(selects_all_sidecars, self.newer_routes), None)
        return (
            f"Kuma ignores it at the proxies that {title(route)} selects, and that is every sidecar"
            if route
            else ""
        )

    @cached_property
    def offered(self) -> list[Tags]:
        """The different sets of tags of all inbounds and gateways, also in other zones."""
        offered = [tags for dataplane in self.of("Dataplane") for tags in tags_of(dataplane)]
        for ingress in self.of("ZoneIngress"):
            services = ingress.get("availableServices") or ()
            offered += [service.get("tags") or {} for service in services if service.get("mesh") == self.name]
        return list({tuple(sorted(tags.items())): tags for tags in offered}.values())

    @cached_property
    def protocols(self) -> Mapping[str, str]:
        """The protocol of each service that is offered now, external ones included."""
        protocols: dict[str, str] = {}
        for tags in (*self.offered, *(old["tags"] for old in self.of("ExternalService"))):
            protocol, service = tags.get(PROTOCOL_TAG, "tcp").lower(), tags.get(SERVICE_TAG, "")
            protocols[service] = protocol if protocols.get(service, protocol) == protocol else "tcp"
        protocols.pop("", None)
        return protocols

    @cached_property
    def redirected(self) -> list[str]:
        """The Dataplanes with transparent proxying, which find their destinations by host name and address."""
        return [
            proxy["name"] for proxy in self.of("Dataplane") if "transparentProxying" in networking_of(proxy)
        ]

    def outbounds(self) -> Iterator[tuple[Document, Given]]:
        """(Dataplane, outbound) of all outbounds that name their destination by tags."""
        for dataplane in self.of("Dataplane"):
            listed = networking_of(dataplane).get("outbound") or ()
            yield from ((dataplane, outbound) for outbound in listed if outbound.get("tags"))

    def report(self, effect: Literal["breaks", "differs", "unused"], old: Given, text: str) -> None:
        self.differences[Difference(effect, f"{old['type']} {self.name}/{old['name']}", text)] = None

    def add(self, old: Given, kind: str, name: str, spec: Given, labels: Tags | None = None) -> bool:
        """Add a translation of `old`. If raftmesh would refuse it, report that instead, and return False."""
        document = {"type": kind, "name": name, "labels": {TRANSLATED_FROM: old["type"], **(labels or {})}}
        document |= {"spec": _with_decimals(spec)} | (
            {} if kind == "HostnameGenerator" else {"mesh": self.name}
        )
        if errors := errors_of(document):
            remedy = f"write {REMOVED[old['type']].instead} by hand"
            self.report(
                "breaks", old, f"is not translated, as its {kind} would be invalid ({errors}); {remedy}"
            )
            return False
        self.translations.append(document)
        self.sources.add((old["type"], old["name"]))
        return True


def errors_of(document: Given) -> str:
    """Return why raftmesh would refuse a document; "" if it is valid."""
    try:
        return "; ".join(f"{field}: {message}" for field, message, *_ in validate(decode(document)))
    except (Invalid, BadRequest) as error:
        return " ".join(str(error).split())


def _with_decimals(value: Any) -> Any:
    """Convert all floats in a JSON value to strings, as targetRef policies require."""
    if isinstance(value, Mapping):
        return {name: _with_decimals(inner) for name, inner in value.items()}
    if isinstance(value, list):
        return [_with_decimals(inner) for inner in value]
    return str(value) if isinstance(value, float) else value


def networking_of(dataplane: Given) -> Given:
    return dataplane.get("networking") or {}


def tags_of(dataplane: Given) -> list[Tags]:
    """Return the tags of each inbound of a Dataplane, or of its gateway."""
    networking = networking_of(dataplane)
    parts = (*(networking.get("inbound") or ()), networking.get("gateway") or {})
    return [part["tags"] for part in parts if part.get("tags")]


def target_of(policy: Given) -> Given:
    return policy["spec"].get("targetRef") or {"kind": "Mesh"}


def selects_all_sidecars(policy: Given) -> bool:
    target = target_of(policy)
    is_narrow = any(target.get(field) for field in ("name", "tags", "labels", "sectionName"))
    role = (policy.get("labels") or {}).get("kuma.io/policy-role", "system")
    return not is_narrow and role == "system" and "Sidecar" in (target.get("proxyTypes") or ("Sidecar",))


def title(resource: Given) -> str:
    return f"{resource['type']} {resource['name']}"


def format_names(names: Iterable[str]) -> str:
    """Names without repetitions, at most NAMED_MAX of them."""
    return some_of(list(dict.fromkeys(names)), NAMED_MAX)


def some(**fields: Any) -> Document:
    """Return the fields that are set."""
    return {name: value for name, value in fields.items() if value not in (None, {}, [], "")}


def is_translation(document: Given) -> bool:
    return TRANSLATED_FROM in (document.get("labels") or {})


def header_changes(added: Iterable[Given]) -> Document:
    """Convert legacy header entries into the `add` and `set` lists of a header modifier."""
    changes: dict[str, list[Document]] = {"add": [], "set": []}
    for entry in added:
        header = entry.get("header") or entry
        name = header.get("key") or header["name"]
        changes["add" if entry.get("append") else "set"].append(
            {"name": name.lower(), "value": header.get("value", "")}
        )
    return some(**changes)
