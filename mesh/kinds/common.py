"""Structs that several kinds share."""

from __future__ import annotations

from typing import Literal

from mesh.kinds.base import FreeForm, KeyBytes, KeyMaterial, Labels, Model, SecretName, UInt32

Loading = Literal["All", "OnDemand"]


class DataSource(Model):
    """The source of data: a Secret of the mesh, a file of the control plane, or the document itself.

    secret: its name. file: its path. inline: the data in base64. inlineString: the data as text.
    """

    secret: SecretName | None = None
    file: str | None = None
    inline: KeyBytes | None = None
    inline_string: KeyMaterial | None = None


class EnvoyAdmin(Model):
    """Envoy's admin API. port: where it listens."""

    port: UInt32 | None = None


class LabelSelector(Model):
    """Selects resources that have all of the labels; an empty mapping selects everything.

    matchLabels: their names and values.
    """

    match_labels: Labels | None = None


class Extension(Model):
    """type: the name of the extension. config: its settings."""

    type: str
    config: FreeForm = None


class Condition(Model):
    type: str
    status: Literal["True", "False", "Unknown"]
    reason: str
    message: str


class HostnameGeneratorRef(Model):
    core_name: str


class Address(Model):
    hostname: str | None = None
    origin: str | None = None
    hostname_generator_ref: HostnameGeneratorRef | None = None


class HostnameGeneratorStatus(Model):
    hostname_generator_ref: HostnameGeneratorRef
    conditions: tuple[Condition, ...] = ()


class Vip(Model):
    ip: str | None = None


class EmptySpec(Model):
    """The spec of a kind that only has a status."""
