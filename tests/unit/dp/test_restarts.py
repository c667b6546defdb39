from dp.runner import BACKOFF_FIRST_S, BACKOFF_MAX_S, RESTARTS_MAX, WINDOW_S, RestartPolicy


def test_restart_backoff_doubles_with_each_recent_envoy_exit() -> None:
    policy = RestartPolicy()
    pauses = [policy.exited(now) for now in range(4)]
    assert pauses == [BACKOFF_FIRST_S * factor for factor in (1, 2, 4, 8)]


def test_restarts_stop_after_too_many_exits() -> None:
    policy = RestartPolicy()
    pauses = [policy.exited(0.0) for _ in range(RESTARTS_MAX + 1)]
    assert pauses[-1] is None
    assert all(pause is not None and pause <= BACKOFF_MAX_S for pause in pauses[:-1])


def test_exits_older_than_the_window_do_not_increase_restart_backoff() -> None:
    policy = RestartPolicy()
    for _ in range(RESTARTS_MAX):
        policy.exited(0.0)
    assert policy.exited(WINDOW_S + 1) == BACKOFF_FIRST_S
