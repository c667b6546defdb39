"""Analyzers of a replica's settings and files. `doctor --config` also runs them before its first start."""

import datetime
import shutil
from collections.abc import Iterator
from pathlib import Path

from cryptography import x509

from cp.auth.open_access import grants, summary
from cp.membership.secret import read_keys
from cp.pki.certificates.own_names import own_names
from cp.pki.certificates.server_tls import read_certificates
from cp.pki.certificates.x509 import host_names
from cp.runtime.settings.loader import check as setting_errors
from mesh.analysis.diagnostic import Diagnostic
from mesh.analysis.registry import Needs, analyzer
from mesh.formats.settings import SettingsError
from mesh.records import STRICT_PROFILE
from mesh.view import View
from mesh.wording import some_of
from observe.diagnosis.certificate_files import certificate_files
from observe.diagnosis.expirations import of_file
from observe.diagnosis.inputs import Host, replica_check
from raftmesh_api.problems import Severity
from raftmesh_api.transport.urls import is_loopback

EXPIRES_NOW_S = 7 * 86_400
DISK_FREE_MIN = 1 << 30  # bytes; a log and its snapshots need a few hundred megabytes
DISK_FREE_PART_MIN = 0.05


@analyzer("settings", needs=Needs.HOST)
def check_settings(host: Host) -> Iterator[Diagnostic]:
    """Report invalid settings."""
    errors = setting_errors(host.config)
    # A member starts without a usable secret, but admits no new host.
    try:
        read_keys(host.config.cluster)
    except SettingsError as unusable:
        errors += unusable.problems
    for error in errors:
        yield replica_check("settings", "error", error)
    if not errors:
        yield replica_check("settings", "info", "all settings are valid")


@analyzer("open access", needs=Needs.HOST)
def check_open_access(host: Host) -> Iterator[Diagnostic]:
    """Report the access that clients get without credentials."""
    # Until a cluster's security profile is known, `auto` stands for that of a new cluster.
    view = host.view if len(host.view) else View.of([STRICT_PROFILE.resource(True)])
    open_grants = list(grants(host.config, view))
    text = summary(open_grants).removeprefix("open access: ")
    yield replica_check(
        "open access", "warning" if any(grant.is_risky for grant in open_grants) else "info", text
    )


@analyzer("localhost", needs=Needs.HOST)
def check_loopback_admin(host: Host) -> Iterator[Diagnostic]:
    """Report `localhostIsAdmin`, and the proxies on this machine, whose connections also come from loopback."""
    config, reader = host
    if not (config.api_server.authn.localhost_is_admin and config.api_server.http.enabled):
        return
    own = set(own_names())
    proxies = [proxy for kind in ("ZoneIngress", "ZoneEgress", "Dataplane") for proxy in reader.list(kind)]
    here = [
        f"{proxy.kind} {proxy.name}"
        for proxy in proxies
        if (address := getattr(proxy.spec.networking, "address", "")) in own or is_loopback(address)
    ]
    text = "apiServer.authn.localhostIsAdmin is true"
    if here:
        names = some_of(here, 3)
        text = f"URGENT: {text}, and this host runs {names}: a client of a proxy can become the administrator"
    remedy = "set it to false: raftmesh detects the local token; for other clients see `raftmesh docs security/tokens`"
    yield replica_check("localhost", "warning", f"{text}; {remedy}")


@analyzer("certificates", needs=Needs.HOST)
def check_certificate_files(host: Host) -> Iterator[Diagnostic]:
    """Report the certificate files that are unreadable, not yet valid, or about to expire."""
    now = datetime.datetime.now(datetime.UTC)
    for path, setting in certificate_files(host.config).items():
        yield certificate_check(path, setting, now)


def certificate_check(path: Path, setting: str, now: datetime.datetime) -> Diagnostic:
    """Return a diagnostic that says until when a certificate file is valid, or what is wrong with it.

    Args:
        setting: The name of the setting that configures the file, for the message.
    """
    now_s = now.timestamp()
    try:
        pem = read_certificates(path)
        certificate = x509.load_pem_x509_certificate(pem)
        expiration = of_file("", path, pem, now_s)
    except (OSError, ValueError) as error:
        return replica_check("certificates", "error", f"{setting}: cannot read {path}: {error}")
    end = datetime.datetime.fromtimestamp(expiration.expires_s, datetime.UTC)
    hosts = ", ".join(host_names(certificate))
    text = f"{path} is valid until {end:%Y-%m-%d}" + (f", for {hosts}" if hosts else "")
    if now_s < expiration.begins_s:
        return replica_check("certificates", "error", f"{setting}: {path} is not valid yet; check the clock")
    if not expiration.is_announced(now_s):
        return replica_check("certificates", "info", text)
    status: Severity = "error" if expiration.expires_s - now_s < EXPIRES_NOW_S else "warning"
    return replica_check("certificates", status, f"{setting}: {path} {expiration.describe(now_s)}; renew it")


@analyzer("disk", needs=Needs.HOST)
def check_disk_space(host: Host) -> Iterator[Diagnostic]:
    """Report a data directory whose disk is nearly full."""
    data_dir = host.config.raft.data_dir
    path = Path(data_dir)
    existing = next(directory for directory in (path, *path.absolute().parents) if directory.exists())
    usage = shutil.disk_usage(existing)
    text = f"{usage.free / (1 << 30):.1f} of {usage.total / (1 << 30):.1f} GiB are free for {data_dir}"
    is_low = usage.free < min(DISK_FREE_MIN, usage.total * DISK_FREE_PART_MIN)
    remedy = "; free up space, but do not delete anything in this directory" if is_low else ""
    yield replica_check("disk", "warning" if is_low else "info", f"raft.dataDir: {text}{remedy}")
