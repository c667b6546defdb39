"""Looks up a mesh name as the host's applications do, and keeps the name service switch from bypassing DNS.

With `resolve` in nsswitch.conf, glibc asks systemd-resolved over a Unix socket, where no rule sees the query. So `dns`
is inserted before it, but only if resolv.conf names just resolved's stub. Resolved cannot instead use the runner as the
server for the mesh's domains: a HostnameGenerator may use any domain, and unknown names would circle between the two.

Beside other servers than the stub, `dns` would bypass resolved's DNSSEC, DNS over TLS and routing domains.
"""

import re
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Final

from dp.dns.table import PROBE_ADDRESS, PROBE_NAME
from dp.transparent_proxy.installation import name_servers
from dp.transparent_proxy.programs import CannotInstall, call, find
from raftmesh_base.private_files import write_private

NSSWITCH: Final = Path("/etc/nsswitch.conf")
RESOLVED_STUB: Final = "127.0.0.53"
UNRESOLVED: Final = (
    f"mesh DNS names do not resolve on this host (`getent hosts {PROBE_NAME}`); in the line `hosts:` of {NSSWITCH}, "
    "put `dns` right after `files`, and check that /etc/resolv.conf names a server that the host may query"
)
_NOTE: Final = "# raftmesh added the first `dns` for mesh names; `raftmesh dp uninstall` removes it.\n"
_UP_TO_RESOLVE: Final = re.compile(r"^[ \t]*hosts:[^#\n]*?(?=\bresolve\b)", re.MULTILINE)


def resolves(timeout_s: float) -> bool:
    """Return whether a lookup reaches the runner's DNS server; True on a host without `getent`."""
    # In another process, the lookup has a time limit and reads the present configuration.
    getent = find("getent")
    try:
        return getent is None or PROBE_ADDRESS in call([getent, "hosts", PROBE_NAME], timeout_s=timeout_s)
    except CannotInstall:
        return False


def with_dns_first(text: str) -> str:
    """Return an nsswitch.conf in which `dns` precedes `resolve`."""
    match = _UP_TO_RESOLVE.search(text)
    if match is None or re.search(r"\bdns\b", match[0]):
        return text
    before = text[: match.start()].replace(_NOTE, "")
    return f"{before}{_NOTE}{match[0]}dns {text[match.end() :]}"


def without_added_dns(text: str) -> str:
    """Undo `with_dns_first`, and keep all later changes of others."""
    before, _, after = text.partition(_NOTE)
    return before + re.sub(r"\A(.*)\bdns (?=resolve\b)", r"\1", after)


def converge(resolv_conf: str) -> None:
    """Let lookups reach systemd-resolved through DNS, where they are redirected. Raises OSError and BadInput."""
    # With other servers, `dns` would bypass resolved, and with it DNSSEC, DNS over TLS and the domains of a VPN.
    uses_stub = name_servers(resolv_conf) == [RESOLVED_STUB]
    _edit(with_dns_first if uses_stub else without_added_dns)


def restore() -> None:
    """Undo `converge`. Raises OSError."""
    _edit(without_added_dns)


def _edit(change: Callable[[str], str]) -> None:
    path = NSSWITCH.resolve()
    if not path.exists():
        return
    text = path.read_text(errors="surrogateescape")
    if (changed := change(text)) != text:
        write_private(path, changed.encode(errors="surrogateescape"), mode=stat.S_IMODE(path.stat().st_mode))
