"""Which connections a drain waits for."""

from dp.envoy.draining import arrivals, open_connections

STATISTICS = """\
listener./run/proxy/kuma-mesh-metric-config.sock.downstream_cx_active: 1
listener.10.0.0.1_8080.downstream_cx_active: {count}
listener.10.0.0.1_8080.worker_0.downstream_cx_active: {count}
listener.admin.downstream_cx_active: 2
listener.admin.main_thread.downstream_cx_active: 2
"""


def test_open_connection_count_excludes_connections_made_by_the_sidecar_agent() -> None:
    assert open_connections(STATISTICS.format(count=0)) == 0
    assert open_connections(STATISTICS.format(count=1)) > 0


def test_outbound_connections_do_not_delay_the_drain_of_a_deregistered_proxy() -> None:
    listeners = "inbound:10.0.0.1:80::10.0.0.1:80\noutbound:127.0.0.1:81::127.0.0.1:81\n"
    statistics = """\
listener.10.0.0.1_80.downstream_cx_total: 2
listener.10.0.0.1_80.http.localhost_8080.downstream_rq_completed: 5
listener.127.0.0.1_81.downstream_cx_total: 100
listener.127.0.0.1_81.http.backend.downstream_rq_completed: 100
listener.admin.downstream_cx_total: 100
"""
    assert arrivals(statistics, listeners) == 7
