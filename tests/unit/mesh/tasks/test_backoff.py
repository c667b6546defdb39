from mesh.tasks.backoff import Backoff


def test_pauses_double_up_to_the_maximum() -> None:
    backoff = Backoff(0.2, 1.0)
    assert [backoff.failed() for _ in range(5)] == [0.2, 0.4, 0.8, 1.0, 1.0]


def test_a_success_resets_the_pause() -> None:
    backoff = Backoff(0.2, 1.0)
    backoff.failed()
    backoff.failed()
    backoff.succeeded()
    assert backoff.pause_s == 0.0
    assert backoff.failed() == 0.2
