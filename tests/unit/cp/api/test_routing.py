"""The declaration of routes: what it refuses, the order of precedence, and the description that follows from it."""

from __future__ import annotations

from types import ModuleType

import msgspec
import pytest

from cp.api.openapi import description
from cp.api.routing import Function, Json, Route, route, routes_of
from cp.auth.rights import Right


class Sender(msgspec.Struct):
    name: str


class Greeting(msgspec.Struct):
    senders: list[Sender]


def routes(*functions: Function) -> tuple[Route, ...]:
    module = ModuleType("routes")
    vars(module).update({f"handler_{n}": function for n, function in enumerate(functions)})
    return routes_of([module])


def handler(endpoint: str) -> Function:
    @route(endpoint, right=Right.READ)
    async def handle() -> Json:
        """Do nothing."""
        return {}

    return handle


def test_the_docstring_and_the_returned_struct_describe_a_route() -> None:
    @route("GET /greetings/{name}", right=Right.OPERATE)
    async def get_greeting(name: str) -> Greeting:
        """Greet a user.

        This paragraph is for contributors.
        """
        return Greeting([Sender(name)])

    operation = description(routes(get_greeting))["paths"]["/greetings/{name}"]["get"]
    assert (operation["summary"], operation["description"]) == (
        "Greet a user",
        f"Needs {Right.OPERATE.value}.",
    )
    schema = operation["responses"]["200"]["content"]["application/json"]["schema"]
    assert schema["properties"]["senders"]["items"]["properties"] == {"name": {"type": "string"}}


def test_the_more_specific_path_comes_first_wherever_it_is_declared() -> None:
    paths = ["/meshes/{mesh}", "/{plural:zones}/{name}", "/{plural}/_overview", "/{plural}/{name}"]
    assert [each.path for each in routes(*(handler(f"GET {path}") for path in reversed(paths)))] == paths


def test_a_path_cannot_be_declared_twice() -> None:
    with pytest.raises(TypeError, match="declared twice"):
        routes(handler("GET /zones/{name}"), handler("GET /zones/{zone}"))


def test_a_handler_needs_a_description_and_parameters_that_exist() -> None:
    async def undescribed() -> None:
        pass

    async def misspelled(zome: str) -> None:
        """Get a zone."""

    with pytest.raises(TypeError, match="needs a docstring"):
        route("GET /zones", right=Right.READ)(undescribed)
    with pytest.raises(TypeError, match="zome is not a part of the path"):
        route("GET /zones/{zone}", right=Right.READ)(misspelled)
