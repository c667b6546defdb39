"""`/gui`: the web UI (docs/interfaces/gui.md). Its files are in cp/ui; all its data comes from this API.

As in Kuma's GUI, an element `kuma-config` holds the API's address and the control plane's settings. The paths of
scripts and styles contain a hash of all of them, so browsers may keep them for ever.
"""

import hashlib
import html
import json
from functools import cache
from importlib.resources import files
from pathlib import Path
from string import Template
from typing import Any
from urllib.parse import urlsplit

from aiohttp import web

from cp.api.context import Context
from cp.api.routing import GUI_PATH, gui_path, route
from cp.api.schemas import describe_media
from cp.auth.rights import Right
from cp.http_errors import not_found
from raftmesh_api.version import BASED_ON_KUMA, PRODUCT

# With Trusted Types and no policy for them, the browser refuses to parse any string as HTML.
POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none'; "
    "frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'; connect-src 'self'"
)
_HEADERS = {
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cache-Control": "no-store",
}
_KEPT = _HEADERS | {"Cache-Control": "max-age=31536000, immutable"}
_TYPES = {".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml"}
DISABLED = """<!doctype html><html lang="en"><meta charset="utf-8"><title>raftmesh</title>
<p>The web UI is disabled. Enable it with <code>apiServer.gui.enabled: true</code> or the environment variable
<code>KUMA_API_SERVER_GUI_ENABLED=true</code>.</p></html>
"""
_PAGE = {"200": describe_media("text/html", "the page")}


@route(f"GET {GUI_PATH}", right=Right.NOTHING, responses=_PAGE)
@route(
    f"GET {GUI_PATH}/{{path:.*}}",
    right=Right.NOTHING,
    summary="The web UI, at any of its paths",
    responses=_PAGE,
)
async def get_gui(request: web.Request, context: Context, path: str | None = None) -> web.Response:
    """The web UI."""
    if not context.config.api_server.gui.enabled:
        text = DISABLED
    elif path is None:
        text = page(context, "" if request.path.endswith("/") else gui_path(context).rpartition("/")[2] + "/")
    elif path.startswith("assets/"):
        return _asset(path.removeprefix("assets/"))
    else:
        text = page(context, "../" * path.count("/"))
    api = urlsplit(context.config.api_server.root_url)
    policy = f"{POLICY} {api.scheme}://{api.netloc}" if api.netloc else POLICY
    return web.Response(
        text=text, content_type="text/html", headers=_HEADERS | {"Content-Security-Policy": policy}
    )


def page(context: Context, way_up: str) -> str:
    """Render the web UI's HTML page.

    Args:
        way_up: The path from the requested URL to the UI's root. It is relative, so it works behind a reverse proxy.
    """
    version, assets = _assets()
    folder = html.escape(f"{way_up}assets/{version}")
    links = [f'<link rel="stylesheet" href="{folder}/{name}">' for name in assets if name.endswith(".css")]
    # Announced in the HTML, the modules load at once instead of one level of imports after another.
    links += [f'<link rel="modulepreload" href="{folder}/{name}">' for name in assets if name.endswith(".js")]
    config = json.dumps(settings(context)).replace("<", "\\u003c")  # it is embedded in an HTML element
    login = "oidc" if context.config.api_server.authn.oidc.issuer else "token"
    template = Template(files("cp.ui").joinpath("gui.html").read_text())
    return template.substitute(folder=folder, links="\n".join(links), config=config, login=login)


def _asset(path: str) -> web.Response:
    """Serve the static file `HASH/NAME`. Caching is disabled if the hash is another replica's, as during an upgrade."""
    (asked, _, name), (version, assets) = path.partition("/"), _assets()
    if name not in assets:
        raise not_found("Could not retrieve a web UI file")
    headers = _KEPT if asked == version else _HEADERS
    return web.Response(body=assets[name], content_type=_TYPES[Path(name).suffix], headers=headers)


@cache
def _assets() -> tuple[str, dict[str, bytes]]:
    """Return a hash of all static files, and their contents by name. They are read at the first request.

    They are read only once, so a change of cp/ui needs a restart.
    """
    root = Path(str(files("cp.ui").joinpath("gui.html"))).parent
    paths = sorted(path for path in root.rglob("*") if path.suffix in _TYPES)
    assets = {path.relative_to(root).as_posix(): path.read_bytes() for path in paths}
    return hashlib.sha256(b"".join(assets.values())).hexdigest()[:12], assets


def settings(context: Context) -> dict[str, Any]:
    """Return the content of the element `kuma-config`."""
    config = context.config
    api = config.api_server
    return {
        "apiUrl": api.root_url or api.base_path.rstrip("/"),
        "baseGuiPath": api.gui.root_url or api.base_path.rstrip("/") + api.gui.base_path,
        "version": BASED_ON_KUMA,
        "product": PRODUCT,
        "mode": config.mode,
        "environment": config.environment,
        "storeType": "raft",
        "apiReadOnly": api.read_only,
    }
