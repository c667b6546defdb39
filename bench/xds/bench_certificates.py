"""Certificates per second, and `raftmesh mesh rotate-ca` for 1,000 proxies, beside openssl with the same keys.

A certificate is a new P-256 key and one signature of the authority. Baselines, in turns, in CPU time: `openssl speed`,
which only signs, and `openssl ca`, which makes certificates for existing requests in one process.

The rotation runs a real replica with its log on disk, the real command, and simulated Envoys over TLS.

Signing is only a part of it: in each of the three steps, every proxy is also sent a secret, and its insight is
written and read.
"""

import asyncio
import resource
import statistics
import subprocess
import time
from pathlib import Path

import uvloop

from bench.harness import Report, scratch_directory
from bench.zones.control_planes import ControlPlane, a_zone
from bench.zones.proxy import MESH, Proxy
from cp.pki.certificates.x509 import Ca, KeyType, Pair, new_ca
from mesh import naming
from raftmesh.demo.processes import python

ALGORITHMS: dict[KeyType, str] = {"rsa": "rsa2048", "ecdsa": "ecdsap256"}
URI = "spiffe://default/web"
DAY_S = 86_400
CA_CONFIG = f"""
[ca]
default_ca = own
[own]
database = index
new_certs_dir = .
rand_serial = yes
serial = serial
unique_subject = no
default_md = sha256
default_days = 1
policy = names
x509_extensions = leaf
[names]
commonName = optional
[leaf]
subjectAltName = URI:{URI}
"""
CONNECTING_AT_ONCE = 20


def run(report: Report) -> None:
    count, turns = (20, 1) if report.quick else (1000, 3)
    report.note(_openssl(Path(), "version").strip())
    rates = {}
    for key, algorithm in ALGORITHMS.items():
        pair = new_ca("bench", time.time(), DAY_S, key_type=key)
        rounds = [(_issued(pair, count), _by_openssl(pair, count), _signed(algorithm)) for _ in range(turns)]
        own, rates[key], signed = map(statistics.median, zip(*rounds, strict=True))
        report.figure(
            f"certificates of a {algorithm} authority", own, "per CPU second", rates[key], "openssl ca"
        )
        report.figure(
            f"signatures of a {algorithm} authority", own, "per CPU second", signed, "openssl speed"
        )
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with scratch_directory() as scratch, a_zone(Path(scratch), "zone", None) as zone:
        took_s, cpu_s = uvloop.run(_rotated(zone, count))
    base = count / rates["rsa"], "openssl ca for as many"
    report.figure(f"rotate-ca of {count} proxies", took_s, "s", *base)
    report.figure(f"rotate-ca of {count} proxies, CPU of the replica", cpu_s, "s", *base)


def _issued(pair: Pair, count: int) -> float:
    authority, began = Ca(pair), time.process_time()
    for _ in range(count):
        authority.issue(time.time(), DAY_S, uris=[URI])
    return count / (time.process_time() - began)


def _by_openssl(pair: Pair, count: int) -> float:
    with scratch_directory() as scratch:
        folder = Path(scratch)
        for name, data in (
            ("ca", pair.certificate + pair.key),
            ("config", CA_CONFIG.encode()),
            ("index", b""),
        ):
            (folder / name).write_bytes(data)
        _openssl(
            folder,
            "req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=web -keyout key -out r",
        )
        began = resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime  # without the time for its files
        _openssl(folder, "ca -batch -notext -config config -cert ca -keyfile ca -infiles" + " r" * count)
        return count / (resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime - began)


def _signed(algorithm: str) -> float:
    """The result has the form `+F2:index:bits:signatures per second:…`."""
    lines = _openssl(Path(), f"speed -mr -seconds 1 {algorithm}").splitlines()
    return float(next(line for line in lines if line.startswith("+F")).split(":")[3])


def _openssl(folder: Path, arguments: str) -> str:
    return subprocess.run(
        ["openssl", *arguments.split()], cwd=folder, check=True, capture_output=True, text=True
    ).stdout


async def _rotated(zone: ControlPlane, count: int) -> tuple[float, float]:
    """The seconds that the command takes, and that the replica computes meanwhile."""
    mtls = {"enabledBackend": "ca-1", "backends": [{"name": "ca-1", "type": "builtin"}]}
    zone.call("PUT", f"/meshes/{MESH}", {"type": "Mesh", "name": MESH, "mtls": mtls})
    secrets = naming.identity_secret_name(MESH, unified=False), naming.ca_secret_name(MESH, unified=False)
    proxies = [Proxy(zone, f"proxy-{number}", secrets) for number in range(count)]
    command = python("raftmesh.cli", "mesh", "rotate-ca", "--yes", "--no-config", f"--cp-address={zone.api}")
    try:
        for start in range(0, count, CONNECTING_AT_ONCE):
            await asyncio.gather(*(each.connect() for each in proxies[start : start + CONNECTING_AT_ONCE]))
        keys = [each.expect(b"PRIVATE KEY") for each in proxies]
        began, used_s = time.perf_counter(), zone.cpu_s()
        await asyncio.to_thread(subprocess.run, command, check=True, stdout=subprocess.DEVNULL)
        assert all(each.done() for each in keys), "a proxy got no new certificate"
        return time.perf_counter() - began, zone.cpu_s() - used_s
    finally:
        await asyncio.gather(*(each.close() for each in proxies))
