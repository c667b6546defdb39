"""Which observations of an application lead to a report."""

from dp.instance.applications import Application
from dp.instance.status import RETURNS_AT_ONCE, RETURNS_PER_S, Status
from mesh.instance_status import InstanceStatus

WEB = Application(80, "127.0.0.1", 8080)


def reports(pattern: str, status: Status | None = None) -> list[tuple[float, bool]]:
    """Return the time of each report, and whether it says "stopped". Each character is a check, and `_` a miss."""
    status = status or Status()
    sent = []
    for number, result in enumerate(pattern):
        if status.observe({WEB: result == "_"}, InstanceStatus(), number / 4):
            sent.append((number / 4, bool(status.stopped)))
    return sent


def test_an_application_that_always_listens_needs_no_report() -> None:
    assert reports("xxxx") == []


def test_an_application_that_briefly_stops_listening_is_not_reported_as_stopped() -> None:
    assert reports("x___xx__x") == []


def test_a_stop_is_reported_after_the_grace_period_and_a_start_immediately() -> None:
    assert reports("x______x") == [(1.0, True), (1.75, False)]


def test_an_application_that_never_listened_is_reported_as_stopped_immediately() -> None:
    assert reports("_x") == [(0.0, True), (0.25, False)]


def test_a_restarted_agent_reports_a_listening_application_to_clear_any_earlier_stopped_status() -> None:
    assert reports("xx", Status(reports_good_news=True)) == [(0.0, False)]


def test_a_flapping_application_is_damped_and_returns_when_it_is_stable() -> None:
    sent = reports("xx______" * 300 + "x" * 44)
    assert len(sent) <= 2 * (RETURNS_AT_ONCE + 611 * RETURNS_PER_S)
    assert not sent[-1][1]


def test_a_crash_loop_with_short_gaps_is_reported_and_damped() -> None:
    sent = reports("xx__" * 60)
    assert sent[0] == (2.5, True)
    assert len(sent) <= 1 + 2 * (RETURNS_AT_ONCE + 60 * RETURNS_PER_S)
