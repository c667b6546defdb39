"""The routes of the API, for the reference and for tests."""

from cp.api.routing import Route, routes_in
from cp.process.extensions import load_extensions, route_packages
from cp.runtime.settings.schema import Config


def all_routes() -> tuple[Route, ...]:
    """Return the routes of a control plane with the default settings."""
    return routes_in(route_packages(load_extensions(Config())))
