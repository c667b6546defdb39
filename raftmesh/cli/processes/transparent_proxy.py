"""`raftmesh install transparent-proxy` and `raftmesh uninstall transparent-proxy`, with the flags of kumactl."""

from __future__ import annotations

import argparse
import logging
import os
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from dp.errors import BadInput, RunnerError
from dp.options import read_limited
from dp.transparent_proxy import firewalld
from dp.transparent_proxy.checks import proxy_listens
from dp.transparent_proxy.installation import (
    install,
    is_installed,
    rules_as_text,
    uninstall,
    user_id,
    without_dns_loop,
    without_missing_tcp,
)
from dp.transparent_proxy.settings import Settings, from_environment, merged, put, read_file
from dp.transparent_proxy.ssh import ssh_ports, ssh_tests, with_open_ssh
from raftmesh.cli.observability import install as observability
from raftmesh.cli.processes import system_files

FILE_BYTES_MAX = 1 << 20


class _Flag(NamedTuple):
    """A flag, and the keys of the setting that it has in a file. is_list: may be repeated, and have commas."""

    name: str
    path: str
    help: str
    is_switch: bool = False
    is_list: bool = False


FLAGS: Final = (
    _Flag(
        "--kuma-dp-user",
        "kumaDPUser",
        "name or UID of the user that runs the proxy (default: UID 5678, or kuma-dp)",
    ),
    _Flag("--ip-family-mode", "ipFamilyMode", "dualstack (default) or ipv4"),
    _Flag(
        "--redirect-inbound",
        "redirect.inbound.enabled",
        "redirect requests from outside (default: true)",
        is_switch=True,
    ),
    _Flag("--redirect-inbound-port", "redirect.inbound.port", "Envoy's port for them (default: 15006)"),
    _Flag(
        "--redirect-outbound-port",
        "redirect.outbound.port",
        "Envoy's port for requests to others (default: 15001)",
    ),
    _Flag("--exclude-inbound-ports", "redirect.inbound.excludePorts", "ports, such as 22,80", is_list=True),
    _Flag(
        "--protect-inbound-ports",
        "redirect.inbound.protectPorts",
        "ports that are redirected even if Docker publishes them",
        is_list=True,
    ),
    _Flag("--exclude-outbound-ports", "redirect.outbound.excludePorts", "ports, such as 5432", is_list=True),
    _Flag(
        "--exclude-inbound-ips", "redirect.inbound.excludePortsForIPs", "addresses or ranges", is_list=True
    ),
    _Flag(
        "--exclude-outbound-ips", "redirect.outbound.excludePortsForIPs", "addresses or ranges", is_list=True
    ),
    _Flag(
        "--exclude-outbound-ports-for-uids",
        "redirect.outbound.excludePortsForUIDs",
        "[PROTOCOL:][PORTS:]UIDS, such as tcp:22:1000-2000",
        is_list=True,
    ),
    _Flag(
        "--redirect-dns",
        "redirect.dns.enabled",
        "redirect queries to the servers of resolv.conf",
        is_switch=True,
    ),
    _Flag(
        "--redirect-all-dns-traffic", "redirect.dns.captureAll", "redirect all DNS queries", is_switch=True
    ),
    _Flag(
        "--redirect-dns-tcp",
        "redirect.dns.tcp",
        "redirect queries by TCP, too (default: unless the proxy may lack TCP)",
        is_switch=True,
    ),
    _Flag("--redirect-dns-port", "redirect.dns.port", "the runner's port for DNS (default: 15053)"),
    _Flag(
        "--skip-dns-conntrack-zone-split",
        "redirect.dns.skipConntrackZoneSplit",
        "do not track queries in zones of their own",
        is_switch=True,
    ),
    _Flag("--vnet", "redirect.vnet.networks", "INTERFACE:RANGE of a network of containers", is_list=True),
    _Flag(
        "--redirect-inbound-insert-instead-of-append",
        "redirect.inbound.insertRedirectInsteadOfAppend",
        "redirect before the rules of others",
        is_switch=True,
    ),
    _Flag(
        "--redirect-outbound-insert-instead-of-append",
        "redirect.outbound.insertRedirectInsteadOfAppend",
        "redirect before the rules of others",
        is_switch=True,
    ),
    _Flag(
        "--drop-invalid-packets",
        "dropInvalidPackets",
        "drop what connection tracking calls invalid",
        is_switch=True,
    ),
    _Flag("--wait", "wait", "seconds to wait for the lock of iptables-legacy (default: 5)"),
    _Flag("--wait-interval", "waitInterval", "microseconds between its tries"),
    _Flag("--max-retries", "retry.maxRetries", "how often to try again (default: 4)"),
    _Flag("--sleep-between-retries", "retry.sleepBetweenRetries", "default: 2s"),
    _Flag("--iptables-logs", "log.enabled", "log redirected packets in the kernel's log", is_switch=True),
    _Flag(
        "--disable-comments",
        "comments.disabled",
        "rules without comments: cannot be removed by command",
        is_switch=True,
    ),
    _Flag(
        "--iptables-executables",
        "iptablesExecutables",
        "NAME:PATH,… of iptables, iptables-save, …",
        is_list=True,
    ),
    _Flag("--store-firewalld", "storeFirewalld", f"store the rules in {firewalld.PATH}, too", is_switch=True),
    _Flag("--dry-run", "dryRun", "print the rules only", is_switch=True),
    _Flag("--verbose", "verbose", "log each step", is_switch=True),
)


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `install` and `uninstall`."""
    for name, text, handler in (
        ("install", "redirect this host's traffic to its proxy", _install),
        ("uninstall", "stop redirecting this host's traffic to its proxy", _uninstall),
    ):
        several = "set up systemd units, man pages, monitoring, or redirection"
        group = commands.add_parser(name, help=several if name == "install" else text)
        actions = group.add_subparsers(dest="what", required=True, metavar="WHAT")
        parser = actions.add_parser("transparent-proxy", help=text)
        parser.set_defaults(handler=handler)
        parser.add_argument(
            "--config", action="append", default=[], metavar="FILE", help="settings; - for standard input"
        )
        for flag in FLAGS:
            _add(parser, flag)
        if name == "install":
            observability.add_to(actions)
            system_files.add_to(actions)
            parser.add_argument(
                "--require-proxy",
                action="store_true",
                help="fail, and change nothing, unless the proxy accepts connections",
            )
            parser.add_argument(
                "--if-changed", action="store_true", help="do nothing if these settings are installed already"
            )
        else:
            parser.add_argument(
                "--if-unused", action="store_true", help="do nothing while the proxy accepts connections"
            )


def _add(parser: argparse.ArgumentParser, flag: _Flag) -> None:
    help_text = flag.help.replace("%", "%%")
    if flag.is_switch:
        # `--redirect-dns=false`, too, as in kumactl.
        parser.add_argument(flag.name, dest=flag.path, nargs="?", const="true", help=help_text)
    elif flag.is_list:
        parser.add_argument(flag.name, dest=flag.path, action="append", help=help_text)
    else:
        parser.add_argument(flag.name, dest=flag.path, help=help_text)


def settings_from(args: argparse.Namespace, environ: Mapping[str, str]) -> Settings:
    """The settings of all sources. Raises BadInput."""
    documents: list[dict[str, Any]] = []
    for path in args.config:
        text = (
            sys.stdin.read(FILE_BYTES_MAX)
            if path == "-"
            else read_limited(path, FILE_BYTES_MAX, "--config").decode()
        )
        documents.append(read_file(text, path))
    documents.append(from_environment(environ))
    flags: dict[str, Any] = {}
    for flag in FLAGS:
        value = getattr(args, flag.path)
        if value is not None:
            is_split = flag.is_list and not flag.path.endswith("UIDs")
            put(flags, flag.path.split("."), ",".join(value) if is_split else value)
    dns = flags.get("redirect", {}).get("dns", {})
    if dns.get("enabled") == dns.get("captureAll") == "true":
        raise BadInput("--redirect-dns: excludes --redirect-all-dns-traffic; name one of them")
    settings = merged([*documents, flags])
    if settings.redirect.dns.capture_all:
        settings.redirect.dns.enabled = True
    return settings


def _start_logging(settings: Settings) -> None:
    level = logging.INFO if settings.verbose else logging.WARNING
    logging.basicConfig(level=level, format="%(message)s", stream=sys.stderr)


def _handled(command: Callable[[], None]) -> int:
    try:
        command()
    except RunnerError as error:
        print(f"Error: {error}", file=sys.stderr)
        return error.exit_code
    return 0


def _install(args: argparse.Namespace) -> int:
    return _handled(
        lambda: run_install(
            settings_from(args, os.environ), require_proxy=args.require_proxy, if_changed=args.if_changed
        )
    )


def run_install(settings: Settings, *, require_proxy: bool = False, if_changed: bool = False) -> None:
    """Install the rules, or print them. Raises RunnerError."""
    _start_logging(settings)
    uid = user_id(settings.kuma_dp_user)
    ports = ssh_ports(os.environ.get("SSH_CONNECTION", ""))
    settings = without_missing_tcp(without_dns_loop(with_open_ssh(settings, ports)))
    if settings.dry_run:
        for family, text in rules_as_text(settings, uid, hardened=True).items():
            print(f"### {family.replace('ip', 'IP')} ###\n\n{text}")
        return
    _require_root()
    if if_changed and is_installed(settings, uid):
        print("these rules are installed already")
        return
    tests: Sequence[Callable[[], None]] = list(ssh_tests(ports))
    if require_proxy:
        proxy_listens(settings, uid)
    install(settings, uid, tests)
    if settings.store_firewalld:
        _store_firewalld(settings, uid)
    excluded = ", ".join(map(str, settings.redirect.inbound.exclude_ports))
    print(f"inbound ports that are not redirected: {excluded or 'none'}")
    print("transparent proxy setup completed successfully")


def _uninstall(args: argparse.Namespace) -> int:
    def remove() -> None:
        settings = settings_from(args, os.environ)
        _start_logging(settings)
        if settings.dry_run:
            print("dry run: the redirection would be removed; nothing was changed")
            return
        _require_root()
        if args.if_unused and _is_used(settings):
            print("the proxy accepts connections, so the redirection stays")
            return
        found = uninstall(settings)
        print("the redirection was removed" if found else "there was no redirection")

    return _handled(remove)


def _is_used(settings: Settings) -> bool:
    try:
        proxy_listens(settings, user_id(settings.kuma_dp_user))
    except RunnerError:
        return False
    return True


def _require_root() -> None:
    if os.geteuid():
        raise BadInput("this needs root privileges; run it with sudo")


def _store_firewalld(settings: Settings, uid: int) -> None:
    path = Path(firewalld.PATH)
    if not path.parent.is_dir():
        raise BadInput(
            f"storeFirewalld: {path.parent} does not exist; install firewalld, or leave the option out"
        )
    text = firewalld.direct_xml(
        rules_as_text(settings, uid, hardened=True), path.read_text() if path.exists() else ""
    )
    path.write_text(text)
