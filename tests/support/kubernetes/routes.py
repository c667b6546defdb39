"""Routes of the Gateway API, and what they become, without an API server."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

import msgspec

from kube.api.cache import Objects
from kube.api.objects import NAMESPACES, Ref
from kube.api.reference_grants import GRANTS, GROUP, REFERENCE_GRANT
from kube.gateway_api.objects import GRPC_ROUTE, HTTP_ROUTE
from kube.gateway_api.routes import OF_GRPC_ROUTES, OF_HTTP_ROUTES
from kube.pods.translators import SERVICES
from kube.source.translation import Inputs
from mesh.reader import Reader
from mesh.resource import Resource
from tests.support.kubernetes.cluster import Kubernetes
from tests.support.kubernetes.derived import Json, settings
from tests.support.waiting import eventually


def route(
    name: str, *rules: Json, parents: Iterable[Json] = (), kind: str = "HTTPRoute", **metadata: Any
) -> Json:
    """A route of the namespace shop; by default for its Service web."""
    spec = {"parentRefs": [*parents] or [parent("web")], "rules": [*rules]}
    return {
        "apiVersion": f"{GROUP}/v1",
        "kind": kind,
        "metadata": {"name": name, "namespace": "shop", **metadata},
        "spec": spec,
    }


def parent(name: str, **more: Any) -> Json:
    """A reference to a Service."""
    return {"group": "", "kind": "Service", "name": name, **more}


def grant(namespace: str, to: str, kind: str = "HTTPRoute", of: str = "shop") -> Json:
    """A ReferenceGrant for one Service; "" for all."""
    spec = {
        "from": [{"group": GROUP, "kind": kind, "namespace": of}],
        "to": [{"group": "", "kind": "Service", **({"name": to} if to else {})}],
    }
    metadata = {"name": "grant", "namespace": namespace}
    return {"apiVersion": f"{GROUP}/v1beta1", "kind": "ReferenceGrant", "metadata": metadata, "spec": spec}


class Translated(NamedTuple):
    """patches: of the status, by the name of each route that needs one."""

    resources: list[Resource]
    patches: dict[str, Json]

    def conditions(self, name: str, position: int = 0) -> dict[str, Json]:
        """Those of one parent of a route, by type."""
        return {
            each["type"]: each for each in self.patches[name]["status"]["parents"][position]["conditions"]
        }


def translated(objects: Iterable[Json], reader: Reader) -> Translated:
    """What the routes among some objects become. reader: has the meshes."""
    translators = (OF_HTTP_ROUTES, OF_GRPC_ROUTES)
    watches = {
        each.kind.kind: each for each in (SERVICES, NAMESPACES, GRANTS, *(t.watch for t in translators))
    }
    caches: dict[Any, Objects[Any]] = {watch: Objects(watch) for watch in watches.values()}
    for cache in caches.values():
        cache.replace("", {})
    for each in objects:
        if watch := watches.get(each["kind"]):
            value, metadata = msgspec.convert(each, watch.type), each["metadata"]
            kept = watch.keep(value) if watch.keep else value
            caches[watch].put(Ref(metadata.get("namespace", ""), metadata["name"]), "uid", kept)
    result = Translated([], {})
    for translator in translators:
        for kept in caches[translator.watch].values():
            inputs = Inputs(settings(), reader, caches)
            inputs.translation = translator.translate(kept, inputs)
            result.resources.extend(inputs.translation.resources)
            if patch := translator.report(kept, {}, inputs):
                result.patches[kept.metadata.name] = patch.body
    return result


async def install_gateway_api(cluster: Kubernetes) -> None:
    """Install CRDs without schemas for the kinds of the mesh, unless the cluster has the real ones."""
    if GROUP in await cluster.kubectl("get", "crds", "-oname"):
        return
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    served = {"served": True, "storage": True, "schema": schema, "subresources": {"status": {}}}
    approved = {"api-approved.kubernetes.io": "unapproved, for tests"}
    await cluster.apply(
        *(
            {
                "apiVersion": "apiextensions.k8s.io/v1",
                "kind": "CustomResourceDefinition",
                "metadata": {"name": each.full_name, "annotations": approved},
                "spec": {
                    "group": GROUP,
                    "scope": "Namespaced",
                    "names": {"kind": each.kind, "plural": each.plural},
                    "versions": [{"name": each.version} | served],
                },
            }
            for each in (HTTP_ROUTE, GRPC_ROUTE, REFERENCE_GRANT)
        )
    )

    async def are_served() -> bool:
        return len((await cluster.kubectl("api-resources", f"--api-group={GROUP}", "-oname")).split()) == 3

    await eventually(are_served)
