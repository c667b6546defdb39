"""Both ends of a call are joined, and neither can say more than it may know."""

import pytest

from chaos.traffic_reports import DENIED, REFUSED, attempted, received, report_of, sent
from observe.traffic.counting.outcomes import Logged, of_handshake, of_request
from observe.traffic.documents import gaps_document, traffic_document
from observe.traffic.edges import Values
from observe.traffic.failures import Reason, describe
from observe.traffic.joining import join_ends
from observe.traffic.metrics import TrafficMetrics
from tests.support.observe.traffic.zone import API, DB, Zone
from xds.config_source import NodeInfo
from xds.limits import STAT_SERIES_MAX
from xds.server.stat_reports import Report

WEB, JOB = "spiffe://default/web", "spiffe://default/job"


def port(zone: Zone, name: str) -> int:
    dataplane = zone.view.get("Dataplane", "default", name)
    assert dataplane is not None
    return int(dataplane.spec.networking.inbound[0].port)


def calls(zone: Zone, window_s: float = 0) -> dict[str, Values]:
    return {
        f"{source.name} {target.name}": values
        for (source, target), values in zone.summary(window_s).outbounds()
    }


def reasons(values: Values) -> dict[str, float]:
    return {each.reason: round(rate * 15) for each, rate in values.failures}


def counter(name: str, count: int = 15) -> Report:
    return Report([(f"raftmesh.{name}".encode(), count)])


def test_an_rbac_denial_is_attributed_only_to_its_caller_and_an_application_403_is_no_failure() -> None:
    zone = Zone()
    at = port(zone, "api")
    denied, forbidden = (
        received(at, 30, peer=WEB, status=403, details=DENIED),
        received(at, 15, peer=WEB, status=403),
    )
    zone.count(web=sent(API, 45, status=403), job=sent(API, 15, status=403), api=report_of(denied, forbidden))
    assert {name: reasons(each) for name, each in calls(zone).items()} == {
        "web api": {"denied": 30},
        "job api": {},
    }
    (values,) = zone.summary(service="web").edges.values()
    assert reasons(values) == {"denied": 30}


def test_server_reports_cannot_add_failures_or_explain_calls_to_other_services() -> None:
    zone = Zone()
    lie = received(port(zone, "next"), 10**6, peer=WEB, status=503, flags="UF", details=REFUSED)
    zone.count(web=report_of(sent(API, 15, status=503), sent("default_next___msvc_80", 15)), next=lie)
    assert {name: reasons(each) for name, each in calls(zone).items()} == {
        "web api": {"unknown": 15},
        "web next": {},
    }


def test_a_client_report_cannot_blame_another_services_instance_or_spoof_its_source() -> None:
    zone = Zone()
    tried = (
        attempted(API, f"10.0.0.{host}:{port(zone, name)}", 15, status=500)
        for host, name in ((3, "api"), (5, "db"))
    )
    zone.count(web=report_of(sent(API, 30, status=500), *tried, counter(f"cx.k.zone;1;{DB};;;0;-;UH;1;-")))
    assert {each.instance for each, _ in calls(zone)["web api"].failures} == {"api", ""}
    assert {source.name for source, _ in zone.summary().edges} == {"web"}


def test_a_server_tls_failure_is_attributed_only_to_callers_without_an_accepted_connection() -> None:
    zone = Zone()
    at = port(zone, "db")
    rejected = counter(
        f"reject.k.in;{at};;;10.0.0.1;0;-;-;0;TLS_error:|268435581:SSL routines:CERTIFICATE_VERIFY_FAILED"
    )
    closed = counter(f"cx.k.out;{DB};{DB};-,-,-;;0;-;-;1;- -")
    zone.count(
        web=closed,
        job=closed,
        db=report_of(rejected, counter(f"cx.k.in;{at};;-;{JOB};0;-;-;1;- - downstream:-")),
    )
    assert {name: reasons(each) for name, each in calls(zone).items()} == {
        "web db": {"caller-not-trusted": 15},
        "job db": {},
    }


def test_client_errors_get_their_reason_from_server_stats_in_another_zone() -> None:
    east, west = Zone(), Zone()
    east.count(web=sent(API, 15, status=503))
    west.count(api=received(port(west, "api"), 15, peer=WEB, status=503, flags="UF", details=REFUSED))
    summaries = [east.summary(), west.summary()]
    join_ends([summary.edges for summary in summaries])
    assert [reasons(values) for _, values in summaries[0].calls()] == [{"application-refused": 15}]


@pytest.mark.parametrize("ms", [1_001, 4_490, 14_999, 15_001])
def test_the_median_of_equal_latencies_is_not_the_middle_of_their_bucket(ms: int) -> None:
    zone = Zone()
    zone.count(web=sent(API, 9, ms=ms))
    assert calls(zone)["web api"].percentile_ms(0.5) == pytest.approx(ms)


def test_the_time_series_has_the_mean_latency_of_each_minute() -> None:
    zone = Zone()
    zone.now -= 0.001  # a report belongs to the minute in which it ends
    for ms in [10] * 4 + [100, 300] * 2 + [40] * 16:
        zone.count(web=sent(API, 9, ms=ms))
    summary = zone.summary(60)
    summary.series = zone.summary(series=tuple(summary.edges), first_step=int(zone.now // 60) - 59).series
    (edge,) = traffic_document(summary, "default", None)["edges"]
    assert edge["series"]["latencyMs"][-7:] == [None, 10, 200, 40, 40, 40, 40]


def test_percentiles_come_from_the_buckets_of_all_reports() -> None:
    zone = Zone()
    zone.count(web=sent(API, 9, ms=4))
    zone.count(web=sent(API, 1, ms=900))
    for _ in range(20):  # into the sums by minute
        assert 3 < (calls(zone, 3600)["web api"].percentile_ms(0.5) or 0) <= 5
        assert 750 < (calls(zone, 3600)["web api"].percentile_ms(0.99) or 0) <= 1000
        zone.count(web=report_of())
    samples = {
        each.name: each.value
        for family in TrafficMetrics(zone.collector, 9).collect()
        for each in family.samples
    }
    assert samples["mesh_traffic_latency_seconds_count"] == 10
    assert samples["mesh_traffic_latency_seconds_sum"] == pytest.approx(0.936)


@pytest.mark.slow
def test_missing_lost_and_capped_reports_are_listed_as_coverage_gaps() -> None:
    zone = Zone()
    zone.count(web=report_of(), job=report_of(), db=report_of())
    zone.count(web=report_of())
    flood = (attempted(API, f"10.1.0.1:{number}", 1) for number in range(STAT_SERIES_MAX + 1))
    zone.count(web=report_of(*flood), job=report_of())
    gaps = gaps_document(
        zone.summary(60), [("Dataplane", "default", each) for each in ("web", "job", "db", "api")], 60
    )
    assert [each["name"] for each in gaps["silent"]] == ["api", "db"]
    assert {each["name"]: each["why"] for each in gaps["incomplete"]} == {"job": "lost", "web": "capped"}
    assert (zone.collector.lost, zone.collector.capped) == (1, 1)
    assert not all(zone.collector.accepts(NodeInfo("default.web")) for _ in range(20))


def test_invalid_envoy_stats_create_no_service_edges() -> None:
    zone = Zone()
    ((name, _, counts),) = sent(API, 15).histograms
    impossible = Report(
        histograms=[
            (name, float("nan"), counts),
            (name, 1.0, counts[8:]),
            (name, 1.0, (b"\xff" * 5 + bytes(3)) * (len(counts) // 8)),
        ]
    )
    odd = (counter(each) for each in ("rq.k.", "rq.k.in;1;;;;;;;;", "cx.k.;;;;;;;;;", "copy.k.-", "x"))
    zone.count(web=report_of(impossible, sent("invented", 15), *odd))
    assert not zone.summary().edges


@pytest.mark.parametrize(
    ("flags", "details", "reason"),
    [
        (
            "UF",
            "{remote_connection_failure|TLS_error:|268436504:SSL_routines:TLSV1_ALERT_UNKNOWN_CA}",
            Reason.CALLER_NOT_TRUSTED,
        ),
        (
            "UF",
            "{TLS_error:CERTIFICATE_VERIFY_FAILED:verify_cert_failed:_SAN_matcher}",
            Reason.WRONG_IDENTITY,
        ),
        ("UF", "{TLS_error:|268435703:SSL_routines:WRONG_VERSION_NUMBER}", Reason.SERVER_WITHOUT_TLS),
        ("UF,URX", "{connection_timeout}", Reason.CONNECTION_FAILED),
        ("UO", "{overflow}", Reason.CIRCUIT_OPEN),
        ("NC", "cluster_not_found", Reason.UNKNOWN_DESTINATION),
    ],
)
def test_the_failure_reason_is_derived_from_envoy_response_flags_and_details(
    flags: str, details: str, reason: Reason
) -> None:
    failure = of_request(Logged.parse("503", "-", flags, "1", details), is_last_hop=False).failure
    assert failure is not None and failure.reason == reason


def test_a_client_that_leaves_before_the_handshake_is_no_failure() -> None:
    logged = Logged.parse("0", "-", "-", "0", "TLS_error:|33554536:system library:Connection reset by peer")
    assert of_handshake(logged, logged.details) is None


def test_a_truncated_response_is_classified_as_closed_by_the_application() -> None:
    zone = Zone()
    details = "upstream_reset_after_response_started{protocol_error}"
    broken = received(port(zone, "api"), 15, peer=WEB, status=200, flags="UPE", details=details)
    details = "upstream_reset_after_response_started{remote_reset}"
    zone.count(web=sent(API, 15, status=200, flags="UR", details=details), api=broken)
    assert reasons(calls(zone)["web api"]) == {"application-closed": 15}


@pytest.mark.parametrize(
    ("status", "flags", "details", "words"),
    [
        (403, "-", "upgrade_failed", "WebSocket"),
        (431, "DPE", "http1.headers_too_large", "headers"),
        (400, "DPE", "http1.codec_error", "not valid HTTP"),
    ],
)
def test_a_request_rejected_by_the_client_sidecar_is_counted_as_a_failure_with_its_reason(
    status: int, flags: str, details: str, words: str
) -> None:
    zone = Zone()
    zone.count(web=counter(f"rq.k.out;{API};-;-,-,-;;{status};-;{flags};0;{details}"))
    ((failure, rate),) = calls(zone)["web api"].failures
    assert (failure.reason, round(rate)) == ("request-rejected", 1) and words in describe(failure)


@pytest.mark.parametrize(
    ("why", "reason"), [("connection_timeout", "connection-failed"), ("overflow", "circuit-open")]
)
def test_a_retry_overflow_does_not_replace_the_original_failure_reason(why: str, reason: str) -> None:
    zone = Zone()
    details = f"upstream_reset_before_response_started{{{why}}}"
    zone.count(web=sent(API, 15, status=503, flags="UF,UO", details=details))
    assert reasons(calls(zone)["web api"]) == {reason: 15}


def test_a_circuit_breaker_that_interrupts_the_handshake_is_no_tls_failure() -> None:
    details = "TLS_error:|268435589:SSL_routines:OPENSSL_internal:CONNECTION_REJECTED:TLS_error_end"
    logged = Logged.parse("0", "-", "UO", "0", details)
    assert of_handshake(logged, logged.details) is None


@pytest.mark.parametrize(("status", "errors"), [(500, {"application-error": 15}), (200, {})])
def test_a_client_disconnect_after_the_response_headers_is_classified_by_http_status(
    status: int, errors: dict[str, int]
) -> None:
    zone = Zone()
    zone.count(web=sent(API, 15, status=status, flags="DC", details="downstream_remote_disconnect"))
    assert reasons(calls(zone)["web api"]) == errors
