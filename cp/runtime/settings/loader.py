"""Loads the settings: defaults, then a YAML file, then the environment.

Users should be able to fix all invalid settings after one attempt. So all errors are reported together, each with
the path of the setting, its value, where it was set, and which values are allowed; for an unknown setting, the
message suggests the most similar one.

Environment: `apiServer.http.port` is `RAFTMESH_API_SERVER_HTTP_PORT`. Kuma's name `KUMA_API_SERVER_HTTP_PORT` also
works, with lower precedence. Lists are comma-separated.
"""

from __future__ import annotations

import difflib
import ipaddress
import itertools
import re
import typing
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Literal, cast, get_args, get_origin

import msgspec

from cp.runtime.settings import kuma_names
from cp.runtime.settings.external_services import check_external_services, credential_files
from cp.runtime.settings.federation import addresses_of
from cp.runtime.settings.login import login_errors
from cp.runtime.settings.schema import Config, Section
from mesh.formats import yaml_loader
from mesh.formats.durations import format_s, parse_s

PREFIXES = ("KUMA_", "RAFTMESH_")  # later ones win
FILE_BYTES_MAX = 1 << 20  # a settings file has a page or two; a larger one is a wrong file
SPELLINGS = {("mode", "standalone"): "zone"}  # Kuma's older word for a zone without a global


# An escaped character, a character set, or a dot without a quantifier.
_DOT = re.compile(r"\\.|\[\]?[^\]]*\]|\.(?![*+?{])")


def origin_pattern(text: str) -> re.Pattern[str]:
    """The pattern of the origins that an entry of corsAllowedDomains allows. Raises re.error.

    A plain dot only matches a dot: `https://mesh.example.com` does not allow `https://meshXexample.com`.
    """
    return re.compile(_DOT.sub(lambda found: r"\." if found[0] == "." else found[0], text))


class ConfigError(Exception):
    """The settings are invalid. `problems`: one line per error."""

    def __init__(self, problems: list[str]) -> None:
        super().__init__("\n".join(problems))
        self.problems = problems


@dataclass(frozen=True, slots=True)
class Leaf:
    """One setting: its path (`apiServer.http.port`), environment name and declared type."""

    path: str
    env: str
    type: Any
    default: Any
    duration: bool
    secret: bool


@dataclass(frozen=True, slots=True)
class Loaded:
    config: Config
    warnings: tuple[str, ...]


def load(file: Path | None, environ: Mapping[str, str]) -> Loaded:
    """Load the settings. Raises ConfigError with all errors."""
    problems: list[str] = []
    ignored: list[str] = []
    given: dict[str, tuple[Any, str]] = {}
    if file is not None:
        _flatten(_read_yaml(file), "", given, str(file), problems, ignored)
    _from_environment(environ, given, problems, ignored)
    values = {leaf.path: leaf.default for leaf in LEAVES.values()}
    for path, (value, source) in given.items():
        try:
            values[path] = convert_setting(LEAVES[path], value)
        except ValueError as error:
            problems.append(f"{path}: {error} (from {source})")
    if not problems:
        config = cast(Config, _build(Config(), "", values))
        problems += check(config)
    if problems:
        raise ConfigError(problems)
    return Loaded(config, tuple(_without_effect([*ignored, *given])))


def _reason(path: str) -> str | None:
    """Why a setting has no effect; None if it has one."""
    found = [name for name in kuma_names.WITHOUT_EFFECT if path == name or path.startswith(name + ".")]
    return kuma_names.WITHOUT_EFFECT[max(found, key=len)] if found else None


def _reason_of_variable(variable: str) -> str:
    """Why an environment variable of Kuma has no effect."""
    name = variable.removeprefix(PREFIXES[0]) + "_"
    found = [path for path in kuma_names.WITHOUT_EFFECT if name.startswith(_screaming(path) + "_")]
    return kuma_names.WITHOUT_EFFECT[max(found, key=len)] if found else kuma_names.MISSING


def _without_effect(names: typing.Iterable[str]) -> Iterator[str]:
    """A warning for each reason, with the settings to which it applies."""
    by_reason: dict[str, list[str]] = {}
    for name in names:
        reason = _reason_of_variable(name) if name.startswith(PREFIXES) else _reason(name)
        if reason is not None:
            by_reason.setdefault(reason, []).append(name)
    for reason, found in by_reason.items():
        yield f"{', '.join(sorted(found))}: {'has' if len(found) == 1 else 'have'} no effect: {reason}"


def load_tree(tree: Mapping[str, Any]) -> Config:
    """The settings that a file with this content has, without checks of the machine. Raises ConfigError."""
    given: dict[str, tuple[Any, str]] = {}
    problems: list[str] = []
    _flatten(dict(tree), "", given, "the settings", problems, [])
    if problems:
        raise ConfigError(problems)
    values = {leaf.path: leaf.default for leaf in LEAVES.values()}
    values |= {path: convert_setting(LEAVES[path], value) for path, (value, _) in given.items()}
    return cast(Config, _build(Config(), "", values))


def redacted(config: Config) -> dict[str, Any]:
    """The effective settings as `/config` shows them: camelCase, durations as text, no secrets."""
    tree: dict[str, Any] = {}
    for leaf in LEAVES.values():
        value: Any = config
        node = tree
        parts = leaf.path.split(".")
        for part in parts[:-1]:
            value = getattr(value, _snake(part))
            node = node.setdefault(part, {})
        value = getattr(value, _snake(parts[-1]))
        if leaf.duration:
            value = format_s(value)
        elif leaf.secret and value:
            value = "*****"
        node[parts[-1]] = msgspec.to_builtins(value)
    return tree


def check(config: Config) -> list[str]:
    """Errors in combinations of settings."""
    problems = []
    kds = config.multizone.global_.kds
    for section, cert, key in (
        ("general", config.general.tls_cert_file, config.general.tls_key_file),
        ("apiServer.https", config.api_server.https.tls_cert_file, config.api_server.https.tls_key_file),
        ("dpServer", config.dp_server.tls_cert_file, config.dp_server.tls_key_file),
        ("multizone.global.kds", kds.tls_cert_file, kds.tls_key_file),
    ):
        if bool(cert) != bool(key):
            problems.append(f"{section}.tlsCertFile, {section}.tlsKeyFile: must be set together")
        problems += [
            f"{section}: file does not exist: {f}" for f in (cert, key) if f and not Path(f).is_file()
        ]
    problems += _check_source_dir(config)
    problems += _check_networks(config)
    problems += login_errors(config.api_server.authn)
    problems += check_external_services(config)
    if not _ADDRESS.match(config.raft.listen):
        problems.append(f"raft.listen: {config.raft.listen!r} must be HOST:PORT, e.g. 0.0.0.0:5683")
    for peer in config.raft.peers:
        node, _, address = peer.partition("=")
        if not node or not _ADDRESS.match(address):
            problems.append(f"raft.peers: {peer!r} must be ID=HOST:PORT, e.g. cp-2=10.0.0.2:5683")
    if config.raft.peers and not config.raft.tls_dir:
        problems.append("raft.tlsDir: is required with raft.peers; create certificates with `raftmesh cert`")
    if config.raft.embedded == "always" and config.workers > 1:
        problems.append("workers: must be 1 with an embedded store; or set raft.embedded to never or auto")
    if config.traffic.latency and not config.traffic.enabled:
        problems.append("traffic.latency: requires traffic.enabled")
    base = config.api_server.base_path
    if not base.startswith("/"):
        problems.append(f"apiServer.basePath: {base!r} must begin with /")
    for domain in config.api_server.cors_allowed_domains:
        try:
            origin_pattern(domain)
        except (re.error, OverflowError, RecursionError) as error:
            problems.append(
                f"apiServer.corsAllowedDomains: {domain!r} is not a valid regular expression: {error}"
            )
    checks = kds.zone_health_check
    if bool(checks.poll_interval) != bool(checks.timeout):
        problems.append("multizone.global.kds.zoneHealthCheck: pollInterval and timeout must be set together")
    for address in addresses_of(config.multizone.zone.global_address):
        if not address.startswith(("grpcs://", "grpc://")):
            problems.append(f"multizone.zone.globalAddress: {address!r} must begin with grpcs:// or grpc://")
    if config.mode == "zone" and not _NAME.match(config.multizone.zone.name):
        problems.append(
            f"multizone.zone.name: {config.multizone.zone.name!r} must consist of lower case "
            "alphanumeric characters or '-', at most 63 of them"
        )
    return problems


def _check_networks(config: Config) -> list[str]:
    """Errors of the networks of virtual addresses."""
    ipam, found = config.ipam, {}
    for name, range_ in (
        ("meshService", ipam.mesh_service),
        ("meshExternalService", ipam.mesh_external_service),
        ("meshMultiZoneService", ipam.mesh_multi_zone_service),
    ):
        try:
            network = found[name] = ipaddress.IPv4Network(range_.cidr)
        except ValueError as error:
            return [f"ipam.{name}.cidr: {range_.cidr!r} must be an IPv4 network such as 241.0.0.0/8: {error}"]
        if network.num_addresses < 256:
            return [f"ipam.{name}.cidr: {range_.cidr!r} must have at least 256 addresses"]
    pairs = itertools.combinations(found.items(), 2)
    return [
        f"ipam.{one}.cidr, ipam.{other}.cidr: must not overlap"
        for (one, first), (other, second) in pairs
        if first.overlaps(second)
    ]


def _check_source_dir(config: Config) -> list[str]:
    """Errors of general.dataSourceDir. Users who may write a Mesh can read its files, so it must not contain the
    replica's own keys."""
    name, directory = "general.dataSourceDir", config.general.data_source_dir
    if not directory:
        return []
    if not Path(directory).is_absolute() or not Path(directory).is_dir():
        return [f"{name}: {directory!r} must be the absolute path of an existing directory"]
    found = Path(directory).resolve()
    kept = {
        "raft.dataDir": config.raft.data_dir,
        "raft.tlsDir": config.raft.tls_dir,
        "general.workDir": config.general.work_dir,
        "general.tlsKeyFile": config.general.tls_key_file,
        "apiServer.https.tlsKeyFile": config.api_server.https.tls_key_file,
        "dpServer.tlsKeyFile": config.dp_server.tls_key_file,
        "multizone.global.kds.tlsKeyFile": config.multizone.global_.kds.tls_key_file,
        **credential_files(config),
    }
    return [
        f"{name}: must not contain {setting} ({path}), nor be inside it; use a directory with files for meshes only"
        for setting, path in kept.items()
        if path and (Path(path).resolve().is_relative_to(found) or found.is_relative_to(Path(path).resolve()))
    ]


_ADDRESS = re.compile(r"^(\[[0-9a-fA-F:.]+\]|[^\[\]:\s]+):\d{1,5}$")
_NAME = re.compile(r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$")


# --- sources ------------------------------------------------------------------------------


def _read_yaml(file: Path) -> dict[str, Any]:
    try:
        if file.stat().st_size > FILE_BYTES_MAX:
            raise ConfigError(
                [f"{file}: exceeds the limit of {FILE_BYTES_MAX} bytes; check whether this is the right file"]
            )
        tree = yaml_loader.load(file.read_text())
    except OSError as error:
        raise ConfigError([f"{file}: {error.strerror}"]) from error
    except UnicodeDecodeError as error:
        raise ConfigError([f"{file}: is not valid UTF-8 at byte {error.start}"]) from error
    except yaml_loader.YamlError as error:
        raise ConfigError([f"{file}: is not valid YAML: {error}"]) from error
    if tree is None:
        return {}
    if not isinstance(tree, dict):
        raise ConfigError([f"{file}: must contain settings as `name: value`, not {_kind(tree)}"])
    return tree


def _flatten(
    tree: dict[Any, Any],
    prefix: str,
    given: dict[str, tuple[Any, str]],
    source: str,
    problems: list[str],
    ignored: list[str],
) -> None:
    """Assign the values of a file to settings. Unknown names become errors, unless Kuma has them. ignored: those."""
    for name, value in tree.items():
        path = kuma_names.SPELLINGS.get(f"{prefix}{name}", f"{prefix}{name}")
        if path in LEAVES:
            given[path] = (value, source)
        elif path in SECTIONS:
            if isinstance(value, dict):
                _flatten(value, path + ".", given, source, problems, ignored)
            elif value is not None:
                problems.append(f"{path}: must be a section of settings, not {_kind(value)} (from {source})")
        elif _reason(path) is not None:
            ignored.append(path)
        else:
            problems.append(f"{path}: no such setting{_nearest(path, (*LEAVES, *SECTIONS))} (from {source})")


def _from_environment(
    environ: Mapping[str, str], given: dict[str, tuple[Any, str]], problems: list[str], ignored: list[str]
) -> None:
    by_env = {leaf.env: leaf for leaf in LEAVES.values()}
    by_env |= {name: LEAVES[path] for name, path in kuma_names.VARIABLES.items()}
    tops = tuple("RAFTMESH_" + _screaming(path) + "_" for path in SECTIONS if "." not in path)
    for prefix in PREFIXES:
        for variable in sorted(environ):
            if not variable.startswith(prefix):
                continue
            name = variable.removeprefix(prefix)
            leaf = by_env.get(name)
            if leaf is not None:
                given[leaf.path] = (environ[variable], variable)
            elif variable.startswith(tops):
                names = [PREFIXES[-1] + env for env in by_env]
                problems.append(f"{variable}: no such setting{_nearest(variable, names)}")
            elif prefix == PREFIXES[0] and not name.startswith(kuma_names.OTHER_COMMANDS):
                ignored.append(variable)


def _nearest(name: str, known: typing.Iterable[str]) -> str:
    known = list(known)
    close = difflib.get_close_matches(name, known, n=1, cutoff=0.6)
    if not close:  # the right name in the wrong section
        last = name.rpartition(".")[2].lower()
        close = [k for k in known if k.rpartition(".")[2].lower() == last][:1]
    return f"; did you mean {close[0]}?" if close else ""


# --- one value ----------------------------------------------------------------------------


def convert_setting(leaf: Leaf, value: Any) -> Any:
    """The value converted to the type of the setting. Raises ValueError with the value and the allowed ones."""
    value = SPELLINGS.get((leaf.path, str(value)), value)
    try:
        if leaf.duration and isinstance(value, str):
            value = parse_s(value)
        if leaf.type == tuple[str, ...] and isinstance(value, str):
            value = [part.strip() for part in value.split(",") if part.strip()]
        if (
            isinstance(value, str)
            and get_origin(_unwrap(leaf.type)[0]) is tuple
            and leaf.type != tuple[str, ...]
        ):
            value = yaml_loader.load(value)
        if isinstance(value, bool) and leaf.type is not bool:
            raise ValueError("must not be a boolean")
        return msgspec.convert(value, leaf.type, strict=False)
    except ValueError as error:
        shown = "*****" if leaf.secret else repr(value)[:80]
        raise ValueError(f"{shown} is not allowed; {_allowed(leaf, error)}") from error


def _allowed(leaf: Leaf, error: Exception) -> str:
    kind, metas = _unwrap(leaf.type)
    if get_origin(kind) is Literal:
        return "allowed: " + ", ".join(repr(v) if v == "" else str(v) for v in get_args(kind))
    if kind is bool:
        return "allowed: true, false"
    low = next((m.ge for m in metas if m.ge is not None), None)
    high = next((m.le for m in metas if m.le is not None), None)
    if leaf.duration:
        bounds = f" from {format_s(low or 0)}" + (f" to {format_s(high)}" if high else "")
        return f"allowed: a duration{bounds}, such as 500ms, 10s, 5m or 72h"
    if kind is int:
        return f"allowed: a whole number from {low} to {high}"
    if kind is str:
        return "allowed: a string"
    if kind == tuple[str, ...]:
        return "allowed: a list of strings"
    return str(error)


def _unwrap(declared: Any) -> tuple[Any, list[msgspec.Meta]]:
    if get_origin(declared) is Annotated:
        kind, *metas = get_args(declared)
        return kind, [m for m in metas if isinstance(m, msgspec.Meta)]
    return declared, []


def _kind(value: Any) -> str:
    names = {dict: "a section", list: "a list", str: "a string", bool: "a boolean"}
    return names.get(type(value), f"{type(value).__name__} {value!r}"[:80])


# --- the declared settings ----------------------------------------------------------------


def _snake(name: str) -> str:
    text = re.sub(r"(?<=[a-z0-9])([A-Z])", r"_\1", name).lower()
    return "global_" if text == "global" else text


def _screaming(path: str) -> str:
    return "_".join(_snake(part).strip("_").upper() for part in path.split("."))


def _leaves(section: Section, prefix: str = "") -> Iterator[Leaf]:
    """All settings in a section. Their defaults are the values of this instance."""
    hints = typing.get_type_hints(type(section), include_extras=True)
    for field in msgspec.structs.fields(section):
        path, declared = f"{prefix}{field.encode_name}", hints[field.name]
        value = getattr(section, field.name)
        if isinstance(value, Section):
            yield from _leaves(value, path + ".")
        else:
            yield _leaf(path, declared, value)


def _leaf(path: str, declared: Any, default: Any) -> Leaf:
    extra = {k: v for meta in _unwrap(declared)[1] for k, v in (meta.extra or {}).items()}
    return Leaf(
        path, _screaming(path), declared, default, bool(extra.get("duration")), bool(extra.get("secret"))
    )


def _build(template: Section, prefix: str, values: dict[str, Any]) -> Section:
    """A section of the template's type with `values`, which are keyed by path."""
    arguments = {}
    for field in msgspec.structs.fields(template):
        path, default = f"{prefix}{field.encode_name}", getattr(template, field.name)
        nested = isinstance(default, Section)
        arguments[field.name] = _build(default, path + ".", values) if nested else values[path]
    return type(template)(**arguments)


LEAVES: dict[str, Leaf] = {leaf.path: leaf for leaf in _leaves(Config())}
SECTIONS: frozenset[str] = frozenset(
    path[:cut] for path in LEAVES for cut, letter in enumerate(path) if letter == "."
)
