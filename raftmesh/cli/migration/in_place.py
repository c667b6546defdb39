"""`raftmesh migrate kuma --in-place`: replace the control plane of a Kuma zone on Kubernetes.

Resources and CAs stay in the API server, where raftmesh reads them. Only translations of legacy policies are written
here. The command does not touch the cluster; each run prints the commands of the next step:

    1. with --settings: the plan, and the values with which raftmesh is installed beside Kuma
    2. while Kuma runs: compare the two, and if nothing is missing, hand Kuma's Service over and stop Kuma
    3. afterwards: which sidecars have moved, which still run kuma-dp, and how to remove the rest of Kuma
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from cp.runtime.settings.shared import flat, tree_of
from mesh.registry import KINDS
from mesh.resource import K8S_NAMESPACE, ResourceKey
from raftmesh.cli.errors import CommandError
from raftmesh.cli.migration.kept_settings import ALWAYS, kept_settings
from raftmesh.cli.migration.kuma import Document, Inventory, at, take_inventory
from raftmesh.cli.migration.legacy.mesh import Difference, format_names, is_translation
from raftmesh.cli.migration.reports import (
    INCOMPLETE,
    MigrateFlags,
    Result,
    is_incomplete,
    may_write,
    plan_lines,
    result_of,
    save_settings,
)
from raftmesh.cli.migration.selection import Item, Migration, key_of, plan, write
from raftmesh.cli.output import pluralize, print_coloured
from raftmesh.cli.resources.export import OWN_CAS
from raftmesh.client.client import Client
from raftmesh.client.errors import Unreachable

# Where raftmesh's pods mount Kuma's certificate. Kuma's chart names the Secret NAME-tls-cert, and all other objects
# NAME-control-plane.
CERTIFICATE_DIR = "/etc/raftmesh/kuma"
_DEFAULT_SERVICE = "kuma-control-plane"
_WEBHOOKS = "mutatingwebhookconfigurations,validatingwebhookconfigurations"
# Settings that describe Kuma's own installation, or that the chart derives from its values.
_OF_INSTALLATION = (
    "mode",
    "store.",
    "apiServer.readOnly",
    "multizone.zone.name",
    "multizone.zone.globalAddress",
    "multizone.zone.kds.tlsSkipVerify",
    "runtime.kubernetes.admissionServer.",
    "runtime.kubernetes.controlPlaneServiceName",
)
_FILES = ("File", "Dir", ".image", ".tokenPath")
_PROXIES = {
    "dataplanes": "dataplaneInsight",
    "zoneingresses": "zoneIngressInsight",
    "zoneegresses": "zoneEgressInsight",
}


class _Installation(NamedTuple):
    """The location of a control plane on Kubernetes.

    Attributes:
        namespace: The system namespace.
        name: The name of its Service, which is also its pods' `app` label.
    """

    namespace: str
    name: str

    @classmethod
    def of(cls, config: Mapping[str, Any]) -> _Installation:
        namespace = at(config, "store", "kubernetes").get("systemNamespace") or "kuma-system"
        return cls(
            namespace, at(config, "runtime", "kubernetes").get("controlPlaneServiceName") or _DEFAULT_SERVICE
        )


def take_over_in_place(flags: MigrateFlags, source: Client, target: Client) -> Result:
    """Show where the takeover is, and its next step. Raises CommandError."""
    try:
        inventory = _inventory(source)
    except Unreachable as error:
        if flags.settings:
            raise
        return _after_the_switch(target, error)
    print(f"plan: from {inventory.product} on Kubernetes (zone {inventory.zone}) at {source.addresses[0]}")
    return (
        _before_installing(flags, inventory)
        if flags.settings
        else _before_the_switch(flags, inventory, target)
    )


def _inventory(source: Client) -> Inventory:
    index = source.call("GET", "/").body
    if isinstance(index, dict) and "raftmesh" in index:
        raise CommandError(
            "--address: this is raftmesh; forward the port of Kuma's Deployment, not of its Service"
        )
    inventory = take_inventory(source)
    if inventory.config.get("environment") != "kubernetes" or inventory.mode != "zone":
        raise CommandError(
            "--in-place: the source must be a zone on Kubernetes, and --token that of its administrator; "
            "for a global control plane use --global, and for virtual machines neither"
        )
    inventory.differences += _limits(inventory)
    return inventory


def _limits(inventory: Inventory) -> Iterator[Difference]:
    if at(inventory.config, "runtime", "kubernetes", "injector").get("cniEnabled"):
        text = "raftmesh has no CNI plugin; set nodeAgent.enabled, or new pods get an init container with NET_ADMIN"
        yield Difference("breaks", "the CNI plugin", text)
    if inventory.translated["ExternalService"]:
        text = "policies and routes that name its tag stay as they are; replace it by a MeshExternalService first"
        yield Difference("breaks", "ExternalService", text)
    builtin = [
        document["name"]
        for document in inventory.documents
        if document["type"] == "Dataplane" and at(document, "networking", "gateway").get("type") == "BUILTIN"
    ]
    if builtin:
        text = (
            "they keep running kuma-dp, and are not updated, until you set the chart's value gatewayInstances"
        )
        yield Difference("differs", f"the builtin gateways {format_names(builtin)}", text)


# --- 1. before raftmesh is installed --------------------------------------------------------


def chart_values(inventory: Inventory) -> dict[str, Any]:
    """Return the values of the chart for a control plane that runs beside this Kuma, with its settings."""
    settings = {
        path: value
        for path, value in flat(kept_settings(inventory.config, inventory.version)).items()
        if path not in ALWAYS and not path.startswith(_OF_INSTALLATION) and not path.endswith(_FILES)
    }
    # Kuma allows zone proxies in every namespace, and they must keep working. `doctor` warns of this value.
    settings["runtime.kubernetes.zoneProxyNamespaces"] = ["*"]
    settings["defaults.securityProfile"] = "compatible"
    # The same holds for the policies that Kuma allows in every namespace.
    settings["runtime.kubernetes.trustedNamespaces"] = ["*"]
    name = _Installation.of(inventory.config).name
    prefix = name.removesuffix("-control-plane")
    control_plane: dict[str, Any] = {
        "zone": inventory.zone,
        "defaults": {"skipMeshCreation": True},
        "config": tree_of(settings | {"dpServer.additionalCertDir": CERTIFICATE_DIR}),
        "extraSecrets": [{"name": f"{prefix}-tls-cert", "mountPath": CERTIFICATE_DIR}],
        "exemptServiceAccounts": [name],
    }
    if inventory.federated:
        link = at(inventory.config, "multizone", "zone")
        trust: dict[str, Any] = {"skipVerify": bool(at(link, "kds").get("tlsSkipVerify"))}
        if at(link, "kds").get("rootCaFile"):
            trust["secretName"] = f"{prefix}-kds-ca-certs"
        control_plane |= {"kdsGlobalAddress": link["globalAddress"], "tls": {"kdsZoneClient": trust}}
    return {"installCrds": False, "controlPlane": control_plane}


def _before_installing(flags: MigrateFlags, inventory: Inventory) -> Result:
    assert flags.settings
    kept = Migration(
        [
            Item(key_of(document), "create" if is_translation(document) else "keep")
            for document in inventory.documents
        ]
    )
    for line in plan_lines(inventory, kept, verbose=flags.verbose):
        print_coloured(line)
    save_settings(chart_values(inventory), flags.settings)
    print(
        f"the values of the chart are saved in {flags.settings}; correct the names of Secrets if you chose others"
    )
    print("next: install raftmesh beside Kuma, which continues to serve all proxies:")
    namespace = _Installation.of(inventory.config).namespace
    print(
        f"    helm install raftmesh deploy/raftmesh -n {namespace} -f {flags.settings} --set global.image.registry=…"
    )
    print("then run this command without --settings, with the API of raftmesh as the target")
    return result_of(INCOMPLETE if is_incomplete(inventory, kept) else 0, kept)


# --- 2. while both run ----------------------------------------------------------------------


def _before_the_switch(flags: MigrateFlags, inventory: Inventory, target: Client) -> Result:
    kuma, config = _Installation.of(inventory.config), _config_of(target)
    zone = at(config, "multizone", "zone").get("name")
    if (_Installation.of(config).namespace, zone) != (kuma.namespace, inventory.zone):
        raise CommandError(
            f"--cp-address: the target must be the zone {inventory.zone} in the namespace {kuma.namespace}; "
            "install it with the values of --settings"
        )
    translations = list(filter(is_translation, inventory.documents))
    migration = plan(target, replace(inventory, documents=translations))
    migration.only_here = []
    migration.items += _compared(inventory, target, kuma.namespace)
    for line in plan_lines(inventory, migration, verbose=flags.verbose):
        print_coloured(line)
    if migration.of("refuse") or inventory.denied:
        print(
            "do not switch yet: raftmesh would not serve what Kuma serves. If it has just started, try again"
        )
        return result_of(INCOMPLETE, migration)
    status = INCOMPLETE if is_incomplete(inventory, migration) else 0
    if (status or migration.of("create", "update")) and not may_write(flags, inventory, migration):
        return result_of(status, migration)
    outcome = write(target, migration, flags.reason or "taken over from Kuma")
    if outcome.failed:
        raise CommandError(f"the translations could not be written: {outcome.failed[0][1]}")
    print("raftmesh has every resource, CA and proxy of Kuma")
    print("next: let raftmesh inject and serve the sidecars, and stop Kuma:")
    for command in switch_commands(kuma, _Installation.of(config)):
        print(f"    {command}")
    print("then run this command again")
    return result_of(status, migration)


def _config_of(target: Client) -> Mapping[str, Any]:
    config = target.call("GET", "/config").body
    if "raftmesh" not in target.call("GET", "/").body or not at(config, "dpServer").get("additionalCertDir"):
        raise CommandError(
            "--cp-address: the target is not a raftmesh control plane with Kuma's certificate; "
            "begin with --settings values.yaml, and install it with these values"
        )
    return at(config)


def _compared(inventory: Inventory, target: Client, namespace: str) -> Iterator[Item]:
    """Compare Kuma's resources with the target's, and yield a plan item for each.

    The action is "refuse" if the target is missing the resource, has different secret data, or has an extra policy.
    """

    def key(
        document: Document,
    ) -> ResourceKey:  # Kuma keeps the copies from other control planes in its namespace
        return key_of(document)._replace(name=document["name"].removesuffix(f".{namespace}"))

    there = {key(item): item for item in inventory.documents if not is_translation(item)}
    for kind in KINDS.values():
        if kind.name not in inventory.kinds - inventory.denied.keys() - inventory.left.keys() - {"Zone"}:
            continue
        here = {key(item): item for item in target.items(f"/{kind.path}") if not is_translation(item)}
        for ref in sorted(
            candidate for candidate in there.keys() | here.keys() if candidate.kind == kind.name
        ):
            if ref not in there:
                if kind.is_policy:
                    yield Item(
                        ref, "refuse", "Kuma does not have it, so it would change the traffic; delete it"
                    )
            elif kind.name == "GlobalSecret" and ref.name in OWN_CAS:
                yield Item(ref, "skip", "each control plane has its own")
            elif ref not in here:
                yield Item(
                    ref, "refuse", "raftmesh has not accepted it; `raftmesh doctor` and its Events say why"
                )
            elif there[ref].get("data") != here[ref].get("data"):
                yield Item(
                    ref, "refuse", "raftmesh has another key of this name; reinstall it with new volumes"
                )
            else:
                yield Item(ref, "keep")


def switch_commands(kuma: _Installation, own: _Installation) -> list[str]:
    """Return the commands after which raftmesh serves Kuma's sidecars. Each can be repeated."""
    return [
        f"kubectl delete {_WEBHOOKS} -l app={kuma.name}",
        f"kubectl set selector service/{kuma.name} -n {kuma.namespace} app={own.name}",
        f"kubectl scale deployment/{kuma.name} -n {kuma.namespace} --replicas 0",
    ]


# --- 3. when Kuma has stopped ---------------------------------------------------------------


def _after_the_switch(target: Client, error: Unreachable) -> Result:
    namespace = _Installation.of(_config_of(target)).namespace
    absent, of_kuma, total = list[str](), set[str](), 0
    for path, field in _PROXIES.items():
        for overview in target.items(f"/{path}/_overview"):
            pods_namespace = at(overview, "labels").get(K8S_NAMESPACE)
            if not pods_namespace or at(overview, "labels").get("kuma.io/origin") == "global":
                continue
            total += 1
            last = (at(overview, field).get("subscriptions") or [{}])[-1]
            if not last.get("connectTime") or last.get("disconnectTime"):
                absent.append(overview["name"])
            elif at(last, "version", "kumaDp").get("gitCommit"):  # which `raftmesh dp run` leaves out
                of_kuma.add(pods_namespace)
    print(f"Kuma does not respond: {' '.join(str(error).split())}")
    print(f"{total - len(absent)} of {pluralize(total, 'proxy', 'proxies')} are connected to raftmesh")
    if absent:
        print(f"not connected: {format_names(absent)}")
        print("next: wait a moment. If you have not stopped Kuma yet, check --address")
    elif of_kuma:
        print("next: restart the pods that still run kuma-dp, now or with their next release:")
        for other_namespace in sorted(of_kuma - {namespace}):
            print(f"    kubectl rollout restart deployments,statefulsets,daemonsets -n {other_namespace}")
        if namespace in of_kuma:
            print("and replace Kuma's zone proxies by those of the chart: ingress.enabled, egress.enabled")
    else:
        print(
            "no pod runs kuma-dp; next: remove the rest of Kuma, as `raftmesh docs howto/take-over-on-kubernetes` says"
        )
    return Result(INCOMPLETE if absent else 0, [])
