"""The systemd units of a proxy.

    raftmesh-dp.service  the proxy, as a user of its own, whose traffic is not redirected; and the redirection, which
                         begins when the proxy is ready, and ends when Envoy has exited, so that the host is not cut off
    raftmesh-dp-rules.service, .path  renew the rules when resolv.conf has changed, or Docker has started

If only the runner is killed, Envoy and the redirection go on, and the next runner takes over both. So for `systemctl
restart` it is killed: no request fails, even if Envoy is replaced because of other settings or versions (ADR 150).
https://www.freedesktop.org/software/systemd/man/latest/systemd.service.html
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from typing import Final

PROXY: Final = "raftmesh-dp"
RULES: Final = f"{PROXY}-rules"
# Envoy, and the runner's last reports, after the drain time.
STOP_S: Final = 10
SOCKETS_MAX: Final = 16


# Otherwise, systemd ends the runner with SIGTERM, and Envoy is drained.
_STOP: Final = (
    f"+/bin/sh -c 'if systemctl list-jobs --no-legend {PROXY}.service | grep -qw restart; "
    "then kill -KILL ${MAINPID}; fi'"
)


def proxy(
    program: str,
    run: Sequence[str],
    settings_path: str,
    user: str,
    drain_time_s: float,
    *,
    preserves_client_address: bool = False,
) -> str:
    """Return the service. program: its absolute path. run: its arguments that run the proxy."""
    capabilities = "CAP_NET_BIND_SERVICE"
    if preserves_client_address:
        capabilities += " CAP_NET_ADMIN"
    release = [program, "uninstall", "transparent-proxy", "--kuma-dp-user", user, "--if-unused"]
    return _text(
        [
            "[Unit]",
            "Description=Proxy of the service mesh (raftmesh dp run)",
            f"Wants=network-online.target {RULES}.path",
            "After=network-online.target firewalld.service",
            "StartLimitIntervalSec=0",
            "",
            "[Service]",
            "Type=exec",
            f"ExecStart={quote_command([program, *run])}",
            # `+` is for root. The runner itself limits the time for its start.
            f"ExecStartPost=+{quote_command([program, 'dp', 'wait', '--timeout', '1h', '--pid'])} $MAINPID",
            f"ExecStartPost=+{_redirect(program, settings_path)}",
            f"ExecStop={_STOP}",
            "SuccessExitStatus=SIGKILL",
            f"ExecStopPost=+{quote_command(release)}",
            "TimeoutStartSec=infinity",
            f"TimeoutStopSec={int(drain_time_s) + STOP_S}",
            "Restart=always",
            "RestartSec=1",
            "KillMode=process",
            # The DNS server's sockets: queries wait in them while the proxy restarts.
            "NotifyAccess=main",
            f"FileDescriptorStoreMax={SOCKETS_MAX}",
            f"User={user}",
            "RuntimeDirectory=raftmesh-dp",
            "RuntimeDirectoryMode=0700",
            "RuntimeDirectoryPreserve=restart",
            f"StateDirectory={PROXY}",
            "StateDirectoryMode=0700",
            f"LogsDirectory={PROXY}",
            "LimitNOFILE=1048576",
            f"AmbientCapabilities={capabilities}",
            f"CapabilityBoundingSet={capabilities}",
            "NoNewPrivileges=yes",
            "ProtectSystem=strict",
            "ProtectHome=yes",
            "PrivateTmp=yes",
            "",
            "[Install]",
            "WantedBy=multi-user.target",
            f"Also={RULES}.service",
        ]
    )


def rules(program: str, settings_path: str) -> dict[str, str]:
    """Return the units that renew the rules, by file name."""
    service = [
        "[Unit]",
        "Description=Renew the redirection to the proxy of the service mesh",
        f"After={PROXY}.service docker.service",
        "StartLimitIntervalSec=0",
        "",
        "[Service]",
        "Type=oneshot",
        "Restart=on-failure",
        "RestartSec=5",
        f"ExecCondition=/bin/sh -c 'systemctl is-active --quiet {PROXY}.service'",
        f"ExecStart={_redirect(program, settings_path)}",
        "",
        "[Install]",
        "WantedBy=docker.service",
    ]
    path = [
        "[Unit]",
        "Description=Watch the name servers for the proxy of the service mesh",
        f"PartOf={PROXY}.service",
        "",
        "[Path]",
        "PathChanged=/etc/resolv.conf",
    ]
    return {f"{RULES}.service": _text(service), f"{RULES}.path": _text(path)}


def _redirect(program: str, settings_path: str) -> str:
    options = ["--config", settings_path, "--require-proxy", "--if-changed"]
    return quote_command([program, "install", "transparent-proxy", *options])


def quote_command(command: Sequence[str]) -> str:
    """Return a command line for a unit: systemd replaces `%` and `$` otherwise."""
    return shlex.join(command).replace("%", "%%").replace("$", "$$")


def _text(lines: Sequence[str]) -> str:
    return "".join(f"{line}\n" for line in lines)
