"""The declaration of an endpoint, which the server and its clients share.

For example:

    GET_GUARD = Endpoint("GET /guards/{id}", NO_BODY, Guard)

    @route(GET_GUARD, right=Right.READ)                      # the server
    async def get_guard(context: Context, id: str) -> Guard: ...

    guard = client.request(GET_GUARD, id="4f2a")             # a client
"""

from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

import msgspec

NO_BODY: type[None] = type(None)
Document = dict[str, Any]
"""A resource as in YAML files and in the API: `type`, `mesh`, `name`, `labels`, `spec`."""


class Model(msgspec.Struct, frozen=True, rename="camel"):
    """The base of all request and response bodies.

    Unknown fields are ignored, so that a client can read the responses of a newer release. A field that is added to a
    released response needs a default, so that a client can read those of an older one. So a command that prints
    a body with `-o json` omits the fields that its release does not know.
    """


class Empty(Model, frozen=True):
    """An object without fields."""


class Endpoint[RequestT, ResponseT]:
    """One method and path, with the types of its JSON bodies.

    Args:
        route: `METHOD /path`, with the path variables in braces.
        request: The type of the request body, or NO_BODY.
        response: The type of the body of a successful response.
        query: Query parameters that every request has, because they select this type of response.
    """

    def __init__(
        self,
        route: str,
        request: type[RequestT],
        response: type[ResponseT],
        *,
        query: Mapping[str, str] | None = None,
    ) -> None:
        self.method, self.template = route.split()
        self.request = request
        self.response = response
        self.query = query or {}

    def __repr__(self) -> str:
        return f"{self.method} {self.template}"

    def path(self, **variables: str) -> str:
        """Return the path with its variables filled in and percent-encoded.

        Raises:
            TypeError: A variable is missing, or is not part of the path.
        """
        expected = {segment[1:-1] for segment in self.template.split("/") if segment.startswith("{")}
        if variables.keys() != expected:
            raise TypeError(f"{self}: takes the path variables {sorted(expected)}, not {sorted(variables)}")
        return self.template.format_map({name: quote(value, safe="") for name, value in variables.items()})
