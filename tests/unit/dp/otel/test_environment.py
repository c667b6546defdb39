"""Which variables count, and what others learn of them."""

from dp.otel.environment import PREFIX, inventory, resource_attributes, variables_in


def test_inventory_and_warnings_disclose_no_variable_values() -> None:
    given = {"HEADERS": "key=secret", "LOGS_TIMEOUT": "5", "LOGS_HEADERS": "secret", "COLOUR": "secret"}
    variables, warnings = variables_in({PREFIX + name: value for name, value in given.items()})
    assert warnings == [
        f"{PREFIX}COLOUR: has no effect: `raftmesh dp run` does not have this setting",
        f"{PREFIX}LOGS_HEADERS: has no effect: must be NAME=VALUE,NAME=VALUE",
    ]
    assert inventory(variables) == {
        "pipeEnabled": True,
        "shared": {"signal": "shared", "headersPresent": True},
        "logs": {"signal": "logs", "timeoutPresent": True, "overrideKinds": ["timeout"]},
    }


def test_otel_variables_override_the_service_name_and_add_resource_attributes() -> None:
    environ = {"OTEL_RESOURCE_ATTRIBUTES": "service.name=a, rack=b%2C7", "OTEL_SERVICE_NAME": "c"}
    assert resource_attributes({}, "web") == {"service.name": "web"}
    assert resource_attributes(environ, "web") == {"service.name": "c", "rack": "b,7"}
