"""Decides which services of a Compose model join the mesh, with which ports and names. It does no I/O."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from raftmesh.compose.errors import ComposeError
from raftmesh.compose.layout import PREFIX, SIDECAR_PORTS, SIDECAR_UID

Definition = Mapping[str, Any]
PROTOCOLS = ("tcp", "http", "http2", "grpc")
PORTS_MAX = 100
_ADDRESS_VARIABLE = re.compile(
    r"(ADDR|ADDRESS|BROKER|ENDPOINT|HOST|SERVER|UPSTREAM|URI|URL)S?$", re.IGNORECASE
)


class ServicePort(NamedTuple):
    """A port of a Compose service, as given on the command line."""

    service: str
    port: int
    protocol: str = "tcp"

    def __str__(self) -> str:
        return f"{self.service}:{self.port}/{self.protocol}"


@dataclass(frozen=True)
class Choices:
    """The user's decisions.

    Attributes:
        ports: Further ports, and the protocols of known ones.
        excluded: The services that stay outside the mesh.
        plaintext: The ports that containers outside the mesh may call.
    """

    ports: Sequence[ServicePort] = ()
    excluded: Sequence[str] = ()
    plaintext: Sequence[ServicePort] = ()


@dataclass
class Service:
    """A meshed service with a network namespace of its own.

    Attributes:
        members: Its own definition, and those of the services that share its namespace, by name.
        host_names: The names by which other containers find it, for each of its networks.
        ports: The protocol of each TCP port.
        outsiders: The excluded services and external networks that it can reach.
    """

    name: str
    members: dict[str, Definition] = field(default_factory=dict)
    host_names: dict[str, list[str]] = field(default_factory=dict)
    ports: dict[int, str] = field(default_factory=dict)
    udp_ports: set[int] = field(default_factory=set)
    plaintext_ports: list[int] = field(default_factory=list)
    outsiders: list[str] = field(default_factory=list)

    @property
    def definition(self) -> Definition:
        """Its normalized Compose definition."""
        return self.members[self.name]

    @property
    def mesh_name(self) -> str:
        """The name of its MeshService, which must be a DNS label."""
        label = re.sub("[^a-z0-9]+", "-", self.name.lower())[:48].strip("-")
        return label if label[:1].isalpha() else f"svc-{label}"

    @property
    def instances(self) -> list[str]:
        """The names of its instances: `web`, `web-2`, and so on."""
        count = self.definition.get("scale") or self.definition.get("deploy", {}).get("replicas") or 1
        return [self.mesh_name, *(f"{self.mesh_name}-{number}" for number in range(2, count + 1))]

    def names_for(self, caller: Service) -> list[str]:
        """Return the host names by which a service reaches this one; none if they share no network."""
        names: set[str] = set()
        for network in self.host_names.keys() & caller.host_names.keys():
            names.update(self.host_names[network])
        for link in caller.definition.get("links", []):
            target, _, alias = link.partition(":")
            if names and alias and target == self.name:
                names.add(alias)
        # A generated container name may be too long for DNS.
        return sorted(name for name in names if all(0 < len(label) < 64 for label in name.split(".")))


class Application(NamedTuple):
    """The meshed services, and the warnings about traffic that the mesh does not protect or does not allow."""

    services: list[Service]
    warnings: list[str]


def parse_service_port(text: str) -> ServicePort:
    """Parse `SERVICE:PORT[/PROTOCOL]`. Raises ValueError."""
    match = re.fullmatch(rf"([\w.-]+):(\d{{1,5}})(?:/({'|'.join(PROTOCOLS)}))?", text)
    if match is None or not 0 < int(match[2]) < 65536:
        raise ValueError(f"{text!r} must be SERVICE:PORT, optionally followed by /{', /'.join(PROTOCOLS)}")
    return ServicePort(match[1], int(match[2]), match[3] or "tcp")


def lists_capability(definition: Definition, key: str, capability: str) -> bool:
    """Return whether a service's `cap_add` or `cap_drop` covers a capability, in any spelling that Docker accepts."""
    return any(name.upper().removeprefix("CAP_") in ("ALL", capability) for name in definition.get(key, []))


def analyze(config: Definition, image_config: Callable[[str], Definition], choices: Choices) -> Application:
    """Return the application that a model describes.

    Args:
        config: The output of `docker compose config`.
        image_config: Returns the configuration of a service's image.

    Raises:
        ComposeError: The application cannot be meshed. The message lists all reasons.
    """
    errors: list[str] = []
    services = _group_services(config["services"], choices.excluded, errors)
    for service in services:
        service.host_names = _host_names(config, service)
        service.outsiders = list(_outsiders(config, service, choices.excluded))
        for name, definition in service.members.items():
            image = image_config(name)
            _add_declared_ports(service, definition, image)
            if (definition.get("user") or image.get("User") or "").partition(":")[0] == str(SIDECAR_UID):
                errors.append(f"{name}: user: {SIDECAR_UID} is the sidecar's user ID; choose another one")
    for service in services:
        _add_mentioned_ports(service, services)
    _apply_choices(services, choices, errors)
    errors += _conflicts(config, services)
    if errors:
        raise ComposeError("the application cannot be meshed:\n  " + "\n  ".join(errors))
    warnings = [
        f"{name}: is excluded, so it has no mTLS; to let it call a service by name, use --allow-plaintext"
        for name in choices.excluded
    ]
    for service in services:
        warnings += _warnings(service)
    return Application(services, warnings)


def _group_services(definitions: Definition, excluded: Sequence[str], errors: list[str]) -> list[Service]:
    errors += [f"--exclude {name}: there is no such service" for name in excluded if name not in definitions]
    services: dict[str, Service] = {}
    for name, definition in definitions.items():
        owner = name
        while (mode := definitions[owner].get("network_mode", "")).startswith("service:"):
            owner = mode.removeprefix("service:")
        if (name in excluded) != (owner in excluded):
            errors.append(f"{name}: shares the network of {owner}; use --exclude for both or for neither")
        elif name in excluded or mode == "none" or "provider" in definition:
            continue
        elif mode:
            errors.append(
                f"{name}: network_mode: {mode} cannot have a sidecar; remove it, or use --exclude {name}"
            )
        else:
            services.setdefault(owner, Service(owner)).members[name] = definition
    if not services and not errors:
        errors.append("no service is left for the mesh; check --file and --exclude")
    return list(services.values())


def _host_names(config: Definition, service: Service) -> dict[str, list[str]]:
    definition = service.definition
    names = [service.name, definition.get("container_name") or f"{config['name']}-{service.name}-1"]
    if "hostname" in definition:
        names.append(definition["hostname"])
    host_names = {}
    for network, attachment in definition["networks"].items():
        known = {*names, *(attachment or {}).get("aliases", [])}
        # Docker also resolves each name with the network's name as its domain.
        if domain := config["networks"][network].get("name"):
            known |= {f"{name}.{domain}" for name in known}
        host_names[network] = sorted(known)
    return host_names


def _outsiders(config: Definition, service: Service, excluded: Sequence[str]) -> Iterator[str]:
    for name in excluded:
        if service.host_names.keys() & config["services"].get(name, {}).get("networks", {}).keys():
            yield name
    for name in service.host_names:
        network = config["networks"][name]
        if network.get("external") or network.get("driver", "bridge") != "bridge":
            yield f"others in the network {name}"


def _add_declared_ports(service: Service, definition: Definition, image: Definition) -> None:
    published = definition.get("ports", [])
    entries = [*(image.get("ExposedPorts") or {}), *definition.get("expose", [])]
    entries += [f"{port['target']}/{port.get('protocol', 'tcp')}" for port in published]
    for entry in entries:
        numbers, _, transport = str(entry).partition("/")
        first, _, last = numbers.partition("-")
        for number in range(int(first), int(last or first) + 1):
            if transport.lower() in ("", "tcp"):
                service.ports.setdefault(number, "tcp")
            else:
                service.udp_ports.add(number)
    for port in published:
        if port.get("app_protocol") in PROTOCOLS and port["target"] in service.ports:
            service.ports[port["target"]] = port["app_protocol"]


def _add_mentioned_ports(service: Service, callers: Sequence[Service]) -> None:
    """Add the ports that callers name in their settings, as in `API_URL=http://api:8000`."""
    for caller in callers:
        addresses = " ".join(_addresses(caller))
        for name in service.names_for(caller):
            for port in map(
                int, re.findall(rf"(?<![\w.-]){re.escape(name)}:(\d{{1,5}})(?![\w.])", addresses)
            ):
                if 0 < port < 65536 and port not in service.udp_ports:
                    service.ports.setdefault(port, "tcp")


def _addresses(service: Service) -> Iterator[str]:
    """Yield the parts of a service's settings that are addresses. Elsewhere, `admin:1234` may be a password."""
    for member in service.members.values():
        settings = list((member.get("environment") or {}).items())
        settings += [("", argument) for argument in member.get("command") or []]
        for variable, value in settings:
            for word in (value or "").split():
                is_address = "://" in word or _ADDRESS_VARIABLE.search(variable)
                if is_address and "udp://" not in word:
                    yield word.rpartition("@")[2].partition("?")[0]


def _apply_choices(services: Sequence[Service], choices: Choices, errors: list[str]) -> None:
    by_member = {name: service for service in services for name in service.members}
    for name, port, protocol in choices.ports:
        if name in by_member:
            by_member[name].ports[port] = protocol
        else:
            errors.append(f"--port {name}:{port}: the mesh has no such service")
    for name, port, protocol in choices.plaintext:
        if name in by_member:
            by_member[name].plaintext_ports.append(port)
            by_member[name].ports.setdefault(port, protocol)
        else:
            errors.append(f"--allow-plaintext {name}:{port}: the mesh has no such service")


def _conflicts(config: Definition, services: Sequence[Service]) -> Iterator[str]:
    for section in ("services", "networks", "volumes"):
        for name in config.get(section, {}):
            if name.startswith(PREFIX):
                yield f"{section}.{name}: the overlay needs the names that begin with {PREFIX}; rename it"
    meshed = {name for service in services for name in service.members}
    for name in config["services"].keys() - meshed:
        for link in config["services"][name].get("links", []):
            if link.partition(":")[0] in meshed:
                yield f"{name}: links: {link} cannot lead into the mesh; use depends_on and a network alias"
    names = Counter(list(config["services"]))
    for service in services:
        names.update(service.instances[1:])
        names.update(
            f"{instance}-{role}" for instance in service.instances for role in ("network", "sidecar")
        )
        remedy = f"or use --exclude {service.name}"
        for port in sorted(SIDECAR_PORTS & service.ports.keys()):
            yield f"{service.name}: the sidecar needs port {port}; choose another one, {remedy}"
        if len(service.ports) > PORTS_MAX:
            yield f"{service.name}: has {len(service.ports)} TCP ports; declare at most {PORTS_MAX}, {remedy}"
    for name, count in names.items():
        if count > 1:
            yield f"{name}: the overlay would have two services with this name; rename one of your services"


def _warnings(service: Service) -> Iterator[str]:
    name = service.name
    if service.outsiders:
        yield f"{name}: its calls to {', '.join(service.outsiders)} have no mTLS, and theirs need --allow-plaintext"
    for port in service.plaintext_ports:
        yield f"{name}: port {port} also accepts plain text from its networks"
    if service.udp_ports:
        # The name of a service with TCP ports leads to a virtual IP, which carries only TCP.
        remedy = f"; other services must send it to the host {service.mesh_name}-udp" if service.ports else ""
        yield f"{name}: UDP (port {min(service.udp_ports)}) is not encrypted{remedy}"
    for attachment in service.definition["networks"].values():
        if address := (attachment or {}).get("ipv4_address"):
            yield f"{name}: other services cannot call it at {address}; use its host name"
    for member, definition in service.members.items():
        has_socket = any(
            mount.get("source", "").endswith("docker.sock") for mount in definition.get("volumes", [])
        )
        if has_socket or definition.get("privileged") or definition.get("use_api_socket"):
            yield f"{member}: is privileged or has Docker's socket, so it can read the mesh's secrets"
        elif lists_capability(definition, "cap_add", "NET_ADMIN"):
            yield f"{member}: has the capability NET_ADMIN, so it can remove its own redirection and firewall"
        elif lists_capability(definition, "cap_add", "NET_RAW"):
            yield f"{member}: has the capability NET_RAW, so it can pose as the host, whose calls need no mTLS"
