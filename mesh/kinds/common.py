"""Structs that several kinds share, and the ports that all kinds of destinations have."""

from collections.abc import Sequence
from typing import Any, Literal

from mesh.kinds.base import FreeForm, KeyBytes, KeyMaterial, Labels, Model, SecretName, UInt32
from mesh.resource import Resource

Loading = Literal["All", "OnDemand"]


class DataSource(Model):
    """A source of data, such as a certificate or a key. Set one of the fields.

    Attributes:
        secret: The name of a Secret in the same mesh.
        file: The path of a file on the control plane's hosts.
        inline: The data itself, base64-encoded.
        inline_string: The data itself, as plain text.
    """

    secret: SecretName | None = None
    file: str | None = None
    inline: KeyBytes | None = None
    inline_string: KeyMaterial | None = None


class EnvoyAdmin(Model):
    """Envoy's admin interface.

    Attributes:
        port: The port on which the admin interface listens.
    """

    port: UInt32 | None = None


class LabelSelector(Model):
    """A selector of resources by their labels.

    Attributes:
        match_labels: The labels that a resource must all have, with these values.
    """

    match_labels: Labels | None = None


class Extension(Model):
    """A reference to an extension of the control plane.

    Attributes:
        type: The name of the extension.
        config: The extension's settings, in any form.
    """

    type: str
    config: FreeForm = None


class Condition(Model):
    """An observation about the resource, in the form of a Kubernetes condition.

    Attributes:
        type: The aspect that the condition reports on.
        status: Whether the condition holds.
        reason: A machine-readable word that explains the status.
        message: A human-readable explanation of the status.
    """

    type: str
    status: Literal["True", "False", "Unknown"]
    reason: str
    message: str


class HostnameGeneratorRef(Model):
    """A reference to a HostnameGenerator.

    Attributes:
        core_name: The name of the HostnameGenerator.
    """

    core_name: str


class Address(Model):
    """A hostname under which applications can call the service.

    Attributes:
        hostname: The DNS name.
        origin: The source of the name, such as `HostnameGenerator`.
        hostname_generator_ref: The HostnameGenerator that produced the name.
    """

    hostname: str | None = None
    origin: str | None = None
    hostname_generator_ref: HostnameGeneratorRef | None = None


class HostnameGeneratorStatus(Model):
    """The outcome of a HostnameGenerator that selects the service.

    Attributes:
        conditions: The condition `Generated`, which is false if the template fails or another service has the hostname.
    """

    hostname_generator_ref: HostnameGeneratorRef
    conditions: tuple[Condition, ...] = ()


class Vip(Model):
    """A virtual IP address of the service, which applications call through transparent proxying.

    Attributes:
        ip: The IP address.
    """

    ip: str | None = None


def ports_of(service: Resource) -> Sequence[Any]:
    """Return the ports of a destination, each with `port`, `section` and `app_protocol`."""
    match = getattr(service.spec, "match", None)
    return (match,) if match is not None else service.spec.ports
