"""Whether the backend or the host decides where a signal goes."""

from typing import Any

import pytest

from dp.otel.targets import Backend, EnvPolicy, Plan, Target, target_of

VARIABLES = {
    "shared": {"endpoint": "https://all/base/", "protocol": "http/protobuf", "headers": "Key=1"},
    "logs": {"endpoint": "http://own:81"},
}
KEY = {"key": "1"}


def backend(*reasons: str, endpoint: str = "mesh:4317", **more: Any) -> Backend:
    return Backend("/socket", endpoint=endpoint, logs=Plan(True, reasons), **more)


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        (backend(), Target("own", 81, "/", False, KEY)),
        (backend("SignalOverridesDisallowed"), Target("all", 443, "/base/v1/logs", True, KEY)),
        (backend("MultipleBackendsForSignal"), Target("mesh", 4317)),
        (backend(env_policy=EnvPolicy(mode="Disabled")), Target("mesh", 4317)),
        (backend(env_policy=EnvPolicy(precedence="ExplicitFirst")), Target("mesh", 4317, headers=KEY)),
    ],
)
def test_backend_settings_limit_environment_overrides(given: Backend, expected: Target) -> None:
    assert target_of(given, "logs", VARIABLES) == expected


def test_a_partial_collector_endpoint_gets_the_default_port_or_host_address() -> None:
    variables = {"shared": {"endpoint": "[::1]", "insecure": "False", "timeout": "1500"}}
    assert target_of(backend(), "logs", variables) == Target("::1", 4317, has_tls=True, timeout_s=1.5)
    over_http = backend(endpoint=":443", use_http=True, use_https=True, path="/otlp")
    assert target_of(over_http, "logs", {}, "10.0.0.8") == Target("10.0.0.8", 443, "/otlp/v1/logs", True)


def test_resolving_a_collector_target_fails_if_required_environment_variables_are_missing() -> None:
    with pytest.raises(ValueError, match="Required"):
        target_of(backend("RequiredEnvMissing"), "logs", {})
