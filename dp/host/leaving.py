"""Take a host's traffic out of its proxy without a failed request, before the proxy is removed (ADR 277)."""

from __future__ import annotations

import time

from dp.host import reconciler, sockets, status, units
from dp.host.connections import close_when_idle
from dp.host.service import WORK_DIR, systemctl_path
from dp.instance import drain_socket
from dp.transparent_proxy.programs import call


def leave_mesh() -> None:
    """Return when no connection passes the proxy any more. Raises RunnerError and OSError."""
    if not units.has_reconciler() or not (WORK_DIR / drain_socket.NAME).exists():
        return
    # Callers must stop sending mTLS to this address while the proxy is still there to accept both.
    status.LEAVING.touch()
    drain_socket.request_drain(WORK_DIR, None)
    time.sleep(units.DEREGISTRATION_S)
    # The reconciler's own table would drop the connections that no longer pass the proxy.
    call([systemctl_path(), "stop", units.RULES])
    ports = reconciler.stop_redirecting()
    # This closes HTTP connections with their next response.
    call([systemctl_path(), "kill", "--kill-who=main", "--signal=USR2", units.PROXY])
    close_when_idle(found for found in sockets.list_sockets() if found.local.port in ports)
