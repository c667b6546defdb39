"""Where the default outlier detection and least-request balancing apply. chaos/outages shows their effect."""

import copy
from typing import Any

import pytest

from chaos.builders import MTLS, TRANSPARENT, dataplane, mesh
from mesh.admission.defaults import default_documents
from mesh.kinds.services.slots import SLOTS_LABEL
from raftmesh_base.json_types import Json
from tests.support.xds.envoy.policies.sidecar import HTTP_CLUSTER, TCP_CLUSTER, Sidecar, to
from tests.support.xds.envoy.worlds import node, rendered, view_of
from tests.support.xds.model.other_zones import everywhere, far_service, ingress
from tests.support.xds.model.unreachable_endpoints import unreachable
from xds.envoy.proxies.derived_config import DerivedConfigSource
from xds.types import CLUSTER, ENDPOINT

FALLBACKS = default_documents("default", is_3_0=False)[-2:]
HTTP = {"kuma.io/protocol": "http"}
INSTANCES = [dataplane(f"api-{n}", service="api", address=f"10.0.0.{n}", tags=HTTP) for n in (1, 2, 3)]


def config(*documents: Any) -> Json:
    """Return the configuration of a caller in the zone `near`."""
    outbound = [{"port": 10001, "tags": {"kuma.io/service": "api"}}]
    caller = dataplane("web", 8080, networking=TRANSPARENT | {"outbound": outbound})
    source = DerivedConfigSource(view_of([mesh(mtls=MTLS), caller, *documents], "near"), zone="near")
    return rendered(source.connect(node("web"), lambda deltas: None).snapshot())


@pytest.mark.parametrize("is_3_0", [False, True])
def test_by_default_http_gets_least_request_tcp_gets_round_robin_and_both_get_outlier_detection(
    is_3_0: bool,
) -> None:
    sidecar = Sidecar(*default_documents("default", is_3_0=is_3_0))
    http = sidecar.cluster(HTTP_CLUSTER)
    assert http["lbPolicy"] == "LEAST_REQUEST"
    assert http["outlierDetection"]["maxEjectionTime"] == "20s"
    assert "outlierDetection" in sidecar.cluster(TCP_CLUSTER)
    assert "lbPolicy" not in sidecar.cluster(TCP_CLUSTER)


@pytest.mark.parametrize(
    "own",
    [
        to("MeshLoadBalancingStrategy", {"loadBalancer": {"type": "RingHash"}}, name="zzz"),
        to("MeshHealthCheck", {"http": {}}),
        to("MeshCircuitBreaker", {"outlierDetection": {"disabled": True}}),
    ],
)
def test_user_policies_override_both_fallback_policies(own: Json) -> None:
    assert Sidecar(own, *FALLBACKS).cluster(HTTP_CLUSTER) == Sidecar(own).cluster(HTTP_CLUSTER)


def test_user_outlier_detection_inherits_no_fields_from_the_default_policy() -> None:
    own = to("MeshCircuitBreaker", {"outlierDetection": {"detectors": {"totalFailures": {"consecutive": 3}}}})
    alone = config(*INSTANCES, own)[CLUSTER]["api"]["outlierDetection"]
    assert config(*INSTANCES, own, *FALLBACKS)[CLUSTER]["api"]["outlierDetection"] == alone


def test_max_ejection_time_is_raised_to_a_longer_base_ejection_time() -> None:
    edited = copy.deepcopy(FALLBACKS[0])
    edited["spec"]["to"][0]["default"]["outlierDetection"]["baseEjectionTime"] = "1m"
    assert Sidecar(edited).cluster(HTTP_CLUSTER)["outlierDetection"]["maxEjectionTime"] == "60s"


def test_a_tagged_service_has_an_ejectable_endpoint_for_each_instance_in_another_zone() -> None:
    offer = {"mesh": "default", "instances": 2, "tags": {"kuma.io/service": "api", **HTTP}}
    documents = [*INSTANCES, ingress("in") | {"availableServices": [offer]}]

    def weights(rendered: Json) -> list[list[int]]:
        localities = rendered[ENDPOINT]["api"]["endpoints"]
        return sorted([entry["loadBalancingWeight"] for entry in zone["lbEndpoints"]] for zone in localities)

    with_fallbacks = config(*documents, *FALLBACKS)
    assert "outlierDetection" in with_fallbacks[CLUSTER]["api"]
    assert weights(with_fallbacks) == [[1, 1], [1, 1, 1]]
    assert weights(config(*documents)) == [[1, 1, 1], [2]]


def test_remote_services_get_outlier_detection_and_external_ones_do_not() -> None:
    spec = {"match": {"port": 80, "protocol": "http"}, "endpoints": [{"address": "10.2.0.1", "port": 80}]}
    external = {"type": "MeshExternalService", "mesh": "default", "name": "pay", "spec": spec}
    external["status"] = {"vip": {"ip": "242.0.0.1"}}
    clusters = config(far_service(), everywhere(), external, *FALLBACKS)[CLUSTER]
    ejects = {
        name.split("_")[-2]: "outlierDetection" in clusters[name] for name in clusters if "svc_" in name
    }
    assert ejects == {"msvc": True, "mzsvc": True, "extsvc": False}


@pytest.mark.parametrize("labels", [{}, {SLOTS_LABEL: "aaabbb"}])
def test_cross_zone_balancing_gets_outlier_detection_only_with_per_instance_endpoints(
    labels: dict[str, str],
) -> None:
    member = far_service()
    member["labels"] = {**member["labels"], "app": "api", **labels}
    spread = to("MeshLoadBalancingStrategy", {"localityAwareness": {"disabled": True}})
    cluster = config(member, everywhere(), spread, *FALLBACKS)[CLUSTER]["default_api___mzsvc_80"]
    assert ("outlierDetection" in cluster) == bool(labels)


@pytest.mark.parametrize("slots", [{SLOTS_LABEL: "aaa"}, {}], ids=["one instance", "Kuma zone"])
def test_an_http_connection_to_another_zone_ends_before_a_stopping_ingress(slots: dict[str, str]) -> None:
    member = far_service()
    member["labels"] = {**member["labels"], "app": "api", **slots}
    service = everywhere()
    service["spec"]["ports"][0]["appProtocol"] = "http"
    cluster = config(member, service, *FALLBACKS)[CLUSTER]["default_api___mzsvc_80"]
    (options,) = cluster["typedExtensionProtocolOptions"].values()
    assert options["commonHttpProtocolOptions"]["maxConnectionDuration"] == "20s"


def test_with_default_outlier_detection_unreachable_instances_are_omitted_from_the_endpoints() -> None:
    degraded = config(*INSTANCES, unreachable("api-3"), *FALLBACKS)
    assert [len(locality["lbEndpoints"]) for locality in degraded[ENDPOINT]["api"]["endpoints"]] == [2]
    assert degraded[CLUSTER]["api"] == config(*INSTANCES, *FALLBACKS)[CLUSTER]["api"]


def test_fallback_policies_do_not_apply_while_most_endpoints_are_unreachable() -> None:
    documents = [*INSTANCES, unreachable("api-2"), unreachable("api-3")]
    assert config(*documents, *FALLBACKS)[CLUSTER]["api"] == config(*documents)[CLUSTER]["api"]


def _counts_marks(cluster: Json) -> bool:
    (options,) = cluster["typedExtensionProtocolOptions"].values()
    return "outlierDetection" in options


def test_only_the_http_fallback_ejects_by_marked_responses_and_failure_percentage() -> None:
    http = Sidecar(*FALLBACKS).cluster(HTTP_CLUSTER)
    assert _counts_marks(http)
    assert http["outlierDetection"]["enforcingFailurePercentage"] == 100

    own = to("MeshCircuitBreaker", {"outlierDetection": {"detectors": {"totalFailures": {"consecutive": 3}}}})
    for other in (Sidecar(*FALLBACKS).cluster(TCP_CLUSTER), Sidecar(own, *FALLBACKS).cluster(HTTP_CLUSTER)):
        assert not _counts_marks(other)
        assert other["outlierDetection"]["enforcingFailurePercentage"] == 0


def test_a_failure_percentage_detector_added_to_the_default_policy_counts_ordinary_errors() -> None:
    edited = copy.deepcopy(FALLBACKS[0])
    detectors = edited["spec"]["to"][0]["default"]["outlierDetection"]["detectors"]
    detectors |= {"failurePercentage": {"threshold": 90}, "gatewayFailures": {"consecutive": 2}}
    cluster = Sidecar(edited).cluster(HTTP_CLUSTER)
    assert cluster["outlierDetection"]["failurePercentageThreshold"] == 90
    assert not _counts_marks(cluster)
