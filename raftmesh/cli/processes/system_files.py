"""`raftmesh install systemd` and `raftmesh install man`: what a package of a distribution would bring.

Imports are late: `install transparent-proxy` shares the parser, and runs at each start of a proxy.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Mapping
from pathlib import Path

from cp.version import version
from raftmesh.cli.errors import CommandError
from raftmesh.cli.observability.install import write_files

# Envoy lists the addresses of its host by netlink.
_SANDBOX = """\
UMask=0077
NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=yes
PrivateTmp=yes
PrivateDevices=yes
ProtectKernelTunables=yes
ProtectKernelModules=yes
ProtectKernelLogs=yes
ProtectControlGroups=yes
RestrictNamespaces=yes
RestrictSUIDSGID=yes
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX AF_NETLINK
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM"""
_USER = 'u raftmesh - "Control plane of the service mesh" /var/lib/raftmesh\n'
_NEXT = """
Nothing was started. For a replica, write /etc/raftmesh/config.yaml, and run:
  systemd-sysusers && systemctl daemon-reload
  systemctl enable --now raftmesh-cp raftmesh-backup.timer
For certificates and proxies, see docs/installation.md."""


def add_to(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `systemd` and `man` to the actions of `install`."""
    parser = actions.add_parser(
        "systemd", help="write units for a replica, for proxies, and for daily backups"
    )
    add = parser.add_argument
    add("--dir", default="/etc", help="where systemd/system and sysusers.d are (default: /etc)")
    add("--program", default="", metavar="PATH", help="the raftmesh that the units run (default: this one)")
    add("--overwrite", action="store_true", help="replace files that exist with other contents")
    parser.set_defaults(handler=_systemd)
    parser = actions.add_parser("man", help="write the man pages of all commands")
    parser.add_argument("--dir", default="/usr/local/share/man", help="where man1 is (default: %(default)s)")
    parser.set_defaults(handler=_man)


def _systemd(args: argparse.Namespace) -> int:
    from dp.host.checks import HIDDEN
    from dp.host.units import quoted

    program = Path(args.program or sys.argv[0]).absolute()  # links stay: an upgrade changes where they lead
    is_hidden = any(path.is_relative_to(each) for each in HIDDEN for path in (program, program.resolve()))
    if is_hidden or not (args.program or os.access(program, os.X_OK)):
        remedy = "install raftmesh outside of home and temporary directories, e.g. in /opt/raftmesh, or set --program"
        print(f"Error: {program}: services cannot run this file; {remedy}", file=sys.stderr)
        return 1
    values = {"program": quoted([str(program)]), "sandbox": _SANDBOX}
    units = sorted(Path(__file__).with_name("units").iterdir())
    files = {f"systemd/system/{each.name}": each.read_text().format_map(values) for each in units}
    return _install(args.dir, files | {"sysusers.d/raftmesh.conf": _USER}, _NEXT, overwrite=args.overwrite)


def _man(args: argparse.Namespace) -> int:
    from raftmesh.cli import build_parser
    from raftmesh.cli.manual.commands import describe
    from raftmesh.cli.manual.man import pages

    files = pages(describe(build_parser()), version())
    return _install(args.dir, files, "Begin with `man raftmesh`.", overwrite=True)


def _install(directory: str, files: Mapping[str, str], advice: str, *, overwrite: bool) -> int:
    try:
        write_files({Path(directory, name): text.encode() for name, text in files.items()}, overwrite)
    except CommandError as error:
        print(f"Error: {error}", file=sys.stderr)
        return 1
    print(advice)
    return 0
