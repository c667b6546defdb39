"""The rules that redirect a host's traffic to its Envoy, and its DNS queries to the runner.

    from outside --> PREROUTING --> KUMA_MESH_INBOUND  --> Envoy, port 15006 --from the pass address--> application
    application  --> OUTPUT     --> KUMA_MESH_OUTBOUND --> Envoy, port 15001 --owned by its user------> outside
                          \\-- DNS queries --> the runner, port 15053 --owned by its user--> name servers

The chains and the beginning of each comment are those of Kuma, so that either program can remove the other's rules.

Root's traffic is not exempt, because package managers and agents would bypass the mesh unnoticed. By default, only the
queries to known name servers are redirected, because the runner cannot learn which server a datagram was for.

Unlike a pod, a machine forwards traffic, and has connections that are older than the rules. So only traffic for the
host's own addresses is inbound, and it is redirected after the rules of other programs, except at `protectPorts`. New
rules replace old ones in one step for each table, so a renewal lets no connection past the proxy.

NAT decides once for each conntrack entry. So a call's SYN is dropped while it matches an unredirected entry, such as
that of an earlier connection of the sidecar. In a container, which cannot shorten the timeouts, that takes up to ten
seconds, or two minutes if the entry was never answered. A conntrack zone for the proxy's user would lose unsent data,
because the packets of a closed socket have no owner. A zone by socket mark would need CAP_NET_ADMIN for every Envoy.

Health probes have their own source address, because MariaDB blocks one whose connections never log in. They bind the
pass address, and a rule translates it by their TTL. If they bound their own, the rules of kumactl would redirect them
to Envoy, and they would always pass. Without redirection they have none, because a loopback source cannot reach a
port that Docker publishes.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from ipaddress import ip_address

from dp.transparent_proxy.model import PROBE_QUEUE, QUEUED_MARK, Family, Rule, Table
from dp.transparent_proxy.settings import Settings, address, exclusion, virtual_network
from mesh.proxies.types import ORIGINAL_SOURCE_MARK, PROBE_TTL

INBOUND, OUTBOUND = "KUMA_MESH_INBOUND", "KUMA_MESH_OUTBOUND"
TO_INBOUND, TO_OUTBOUND = f"{INBOUND}_REDIRECT", f"{OUTBOUND}_REDIRECT"
REOPENED = "KUMA_MESH_REOPENED"
REOPENED_OUTBOUND = "KUMA_MESH_REOPENED_OUTBOUND"
BYPASSING = "KUMA_MESH_BYPASSING"
ACCEPTING = "KUMA_MESH_ACCEPTING"
DOCKER = "DOCKER_OUTPUT"
LOOPBACK = {"ipv4": "127.0.0.1/32", "ipv6": "::1/128"}
# Envoy connects to the local application from here.
PASS = {"ipv4": "127.0.0.6/32", "ipv6": "::6/128"}
# The application sees health probes come from here.
PROBE_SOURCE = {"ipv4": "127.0.0.7", "ipv6": "::7"}
VIRTUAL_RANGE = "240.0.0.0/4"
DNS_PORT = 53
# Connection tracking keeps queries of applications apart from those that the runner forwards: equal pairs of ports
# would collide, and answers get lost.
FORWARDED, ASKED = "CT --zone 1", "CT --zone 2"
# The same without a rule for responses, which would also catch those for masqueraded containers.
FORWARDED_ONE_WAY = "CT --zone-orig 1"
# Envoy's connection from the client's address may get the same source port as a connection of the client itself.
ORIGINAL_SOURCE_ZONE = "CT --zone-orig 3"
# Without a process at the queue, the packet goes on.
QUEUE_CALLS = Rule(
    f"NFQUEUE --queue-bypass --queue-num {PROBE_QUEUE}", "calls to ports that may be closed", mark=QUEUED_MARK
)


class Protection(Enum):
    """The connections that are dropped if they reach a declared port without passing the proxy."""

    NEW_CONNECTIONS = auto()
    ALL_CONNECTIONS = auto()


@dataclass(frozen=True, slots=True)
class Host:
    """The host's properties on which the rules of one address family depend.

    Attributes:
        uid: The UID that runs the proxy.
        name_servers: The servers in resolv.conf, of any family.
        loopback: The name of the loopback interface.
        has_docker_dns: Whether Docker answers DNS queries through a chain of its own.
        hardened: Whether to add the rules that Kuma does not have. Open connections stay as they are: a host that did
            not track connections before would redirect them in mid-stream, including the operator's SSH session. Other
            hosts reach only inbound listeners. Forwarded traffic is left alone.
        routes_loopback: Whether any interface has `route_localnet`, without which a connection from the address PASS
            cannot be forwarded to a container.
        matches_ttl: Whether the packet filter can match the TTL, by which it recognizes probes.
        protection: None unless a reconciler keeps the rules in place.
        queues_calls: Whether the packet filter can pass a SYN to that reconciler (dp/host/refusals.py).
    """

    uid: int
    name_servers: Sequence[str] = ()
    loopback: str = "lo"
    has_docker_dns: bool = False
    hardened: bool = False
    routes_loopback: bool = False
    matches_ttl: bool = True
    protection: Protection | None = None
    queues_calls: bool = False


class Rules:
    """Makes the tables for one family of addresses."""

    def __init__(self, settings: Settings, host: Host, family: Family) -> None:
        self._settings = settings
        self._redirect = settings.redirect
        self._host = host
        self._family = family
        self._owner = str(host.uid)
        self._servers = [server for server in host.name_servers if _family(server) == family]

    def tables(self) -> list[Table]:
        """Return the tables that have rules, in installation order."""
        tables = [self._raw(), self._nat(), self._mangle()]
        return [table for table in tables if table.rules]

    def fallback(self) -> list[Table]:
        """Return the tables that protect the host while those of `tables` are lost."""
        mangle = Table("mangle")
        self._drop_bypassing(mangle, Protection.NEW_CONNECTIONS)
        # Linux only translates packets while a NAT chain exists, and a rule uses connection tracking.
        nat = Table("nat")
        nat.add("OUTPUT", Rule("RETURN", "keeps redirected connections alive", state="NEW"))
        raw = Table("raw")
        if self._redirect.inbound.preserve_client_address:
            # Otherwise, the application's replies would leave for the client itself, which resets the connection.
            raw.add("OUTPUT", self._from_client_address(ORIGINAL_SOURCE_ZONE))
            mangle.add("OUTPUT", *self._replies_to_envoy())
        return [raw, nat, mangle]

    @property
    def redirects_dns(self) -> bool:
        """Whether DNS is redirected in this address family. That needs a name server of the family, or `captureAll`."""
        dns = self._redirect.dns
        return dns.capture_all or (dns.enabled and bool(self._servers))

    @property
    def _redirects_dns_by_tcp(self) -> bool:
        return self._host.hardened and self._redirect.dns.tcp is not False

    @property
    def _has_virtual_route(self) -> bool:
        """Whether the host may have the fallback route for virtual IPs (routes.py)."""
        return self._host.hardened and self._family == "ipv4"

    # --- nat ------------------------------------------------------------------------------

    def _nat(self) -> Table:
        table = Table("nat", (INBOUND, OUTBOUND, TO_INBOUND, TO_OUTBOUND))
        table.add("PREROUTING", *self._prerouting())
        table.add("OUTPUT", *self._output())
        if self._host.hardened and self._host.matches_ttl:
            table.add("POSTROUTING", self._probe_source())
        table.add(INBOUND, *self._inbound(TO_INBOUND, *self._open()))
        table.add(OUTBOUND, *self._outbound())
        for chain, direction in (
            (TO_INBOUND, self._redirect.inbound),
            (TO_OUTBOUND, self._redirect.outbound),
        ):
            table.add(chain, Rule(_to(direction.port), f"to Envoy, port {direction.port}", "tcp"))
        return table

    def _probe_source(self) -> Rule:
        """Give probes their own address: MariaDB, for one, blocks an address whose connections never log in."""
        return Rule(
            f"SNAT --to-source {PROBE_SOURCE[self._family]}",
            "health probes",
            "tcp",
            source=PASS[self._family],
            leaving_by=self._host.loopback,
            ttl=PROBE_TTL if self._family == "ipv4" else 0,
            hop_limit=PROBE_TTL if self._family == "ipv6" else 0,
            at_top=True,
        )

    def _from_client_address(self, target: str) -> Rule:
        """Return a rule for the connections that Envoy opens from the client's address."""
        why = "Envoy to its application, from the client address"
        return Rule(target, why, "tcp", mark=ORIGINAL_SOURCE_MARK, at_top=True)

    def _prerouting(self) -> Iterator[Rule]:
        networks = sorted(map(virtual_network, self._redirect.vnet.networks), key=lambda pair: pair[0])
        is_at_top = precedes_others(self._settings)
        if self._settings.log.enabled:
            yield Rule(self._log("PREROUTING:"), "log", at_top=is_at_top)
        for interface, network in networks:
            if network.version != int(self._family[-1]):
                continue
            port = self._redirect.dns.port
            for protocol in ("udp", "tcp") if self._redirects_dns_by_tcp else ("udp",):
                why = f"DNS queries from {interface}"
                yield Rule(_to(port), why, protocol, arriving_at=interface, dport=DNS_PORT, at_top=True)
            yield Rule(
                _to(self._redirect.outbound.port),
                f"requests from {interface} to other networks",
                "tcp",
                not_destination=str(network.network),
                arriving_at=interface,
                at_top=True,
            )
        for port in self._redirect.inbound.protect_ports:
            yield Rule(INBOUND, "protected ports", "tcp", dport=port, is_local=True, at_top=True)
        # Envoy picks a listener by the destination, also one that is meant for this host's own requests.
        yield Rule(INBOUND, "requests from outside", "tcp", is_local=self._host.hardened, at_top=is_at_top)
        for _, network in networks if self._host.hardened else ():
            if network.version == int(self._family[-1]):
                yield Rule(
                    INBOUND, "requests to containers", "tcp", destination=str(network.network), at_top=True
                )

    def _output(self) -> Iterator[Rule]:
        if self._settings.log.enabled:
            yield Rule(self._log("OUTPUT:"), "log", at_top=True)
        if self._redirect.inbound.preserve_client_address:
            yield self._from_client_address("ACCEPT")
        outbound = self._redirect.outbound
        yield from self._excluded_calls()
        is_at_top = outbound.insert_redirect_instead_of_append
        if self.redirects_dns:
            forwarded = DOCKER if self._host.has_docker_dns else "RETURN"
            yield Rule(
                forwarded,
                "queries that the runner forwards",
                "udp",
                dport=DNS_PORT,
                owner=self._owner,
                at_top=True,
            )
            for server in self._asked():
                yield Rule(
                    _to(self._redirect.dns.port),
                    "DNS queries to the runner",
                    "udp",
                    destination=server,
                    dport=DNS_PORT,
                    at_top=True,
                )
            yield from self._dns_by_tcp(forwarded)
            yield Rule(
                "RETURN",
                "DNS queries over TCP, for large answers",
                "tcp",
                dport=DNS_PORT,
                not_owner=self._owner,
                at_top=is_at_top,
            )
        yield from self._to_published_ports()
        yield Rule(OUTBOUND, "requests from this host", "tcp", at_top=is_at_top)

    def _excluded_calls(self) -> Iterator[Rule]:
        outbound = self._redirect.outbound
        for excluded in map(exclusion, outbound.exclude_ports_for_uids):
            for protocol in excluded.protocols:
                yield Rule(
                    "RETURN",
                    "excluded users",
                    protocol,
                    dports=excluded.ports,
                    owner=excluded.uids,
                    at_top=True,
                )
        for destination in self._addresses(outbound.exclude_ports_for_ips):
            yield Rule("RETURN", "excluded destinations", destination=destination, at_top=True)

    def _to_published_ports(self) -> Iterator[Rule]:
        """Yield the rules that exempt Envoy's connections from Docker's port forwarding.

        Docker also forwards this host's own connections. Envoy's must reach the process that Docker runs at the port,
        or Envoy itself if the host calls its own service.
        """
        protected = self._redirect.inbound.protect_ports
        if not self._host.hardened or not (protected or precedes_others(self._settings)):
            return
        own = partial(Rule, protocol="tcp", owner=self._owner, is_local=True, at_top=True)
        if not self._host.routes_loopback:
            yield own("ACCEPT", "Envoy to its application", source=PASS[self._family])
        for port in protected:
            yield own(OUTBOUND, "Envoy to protected ports", dport=port)

    def _dns_by_tcp(self, forwarded: str) -> Iterator[Rule]:
        if not self._redirects_dns_by_tcp:
            return
        query = partial(Rule, protocol="tcp", dport=DNS_PORT, at_top=True)
        for server in self._servers:
            yield query(forwarded, "queries that the runner forwards", destination=server, owner=self._owner)
        # Such as a resolver of this host, which the runner asks in turn.
        for excluded in map(exclusion, self._redirect.outbound.exclude_ports_for_uids):
            if excluded.protocols == ("udp",):
                yield query("RETURN", "excluded users", owner=excluded.uids)
        to_runner = _to(self._redirect.dns.port)
        for server in self._asked():
            yield query(to_runner, "DNS queries to the runner", destination=server, not_owner=self._owner)

    def _inbound(self, target: str, *first: Rule) -> Iterator[Rule]:
        """Yield the rules that select the inbound traffic that must pass the proxy, and send it to a target."""
        inbound = self._redirect.inbound
        if not inbound.enabled:
            yield Rule("RETURN", "inbound redirection is disabled", "tcp")
            return
        yield from first
        for source in self._addresses(inbound.exclude_ports_for_ips):
            yield Rule("RETURN", "excluded sources", source=source)
        for port in inbound.include_ports:
            yield Rule(target, "included ports", "tcp", dport=port)
        if inbound.include_ports:
            return
        for port in inbound.exclude_ports:
            yield Rule("RETURN", "excluded ports", "tcp", dport=port)
        yield Rule(target, "all other ports", "tcp")

    def _outbound(self) -> Iterator[Rule]:
        outbound, loopback = self._redirect.outbound, self._host.loopback
        if not outbound.enabled:
            yield Rule("RETURN", "outbound redirection is disabled", "tcp")
            return
        yield from self._open()
        for port in [] if outbound.include_ports else outbound.exclude_ports:
            yield Rule("RETURN", "excluded ports", "tcp", dport=port)
        here = LOOPBACK[self._family]
        yield Rule("RETURN", "Envoy to its application", source=PASS[self._family], leaving_by=loopback)
        # With the fallback route, connections to virtual IPs leave by the loopback interface, too.
        to_this_host = partial(Rule, leaving_by=loopback, is_local=self._has_virtual_route)
        yield to_this_host(
            TO_INBOUND,
            "Envoy to the mesh address of this host",
            "tcp",
            not_destination=here,
            owner=self._owner,
        )
        yield to_this_host("RETURN", "the application to itself", "tcp", not_owner=self._owner)
        yield Rule("RETURN", "Envoy and the runner", owner=self._owner)
        yield Rule("RETURN", "this host", destination=here)
        for port in outbound.include_ports:
            yield Rule(TO_OUTBOUND, "included ports", "tcp", dport=port)
        if not outbound.include_ports:
            yield Rule(TO_OUTBOUND, "all other requests")

    def _open(self) -> Iterator[Rule]:
        if self._host.hardened:
            yield Rule("RETURN", "connections that are open already", "tcp", is_open=True)

    # --- connection tracking --------------------------------------------------------------

    def _raw(self) -> Table:
        table = Table("raw")
        if self._redirect.inbound.preserve_client_address:
            table.add("OUTPUT", self._from_client_address(ORIGINAL_SOURCE_ZONE))
        dns, owner = self._redirect.dns, self._owner
        is_of_docker = self._host.has_docker_dns and dns.capture_all
        is_split = not dns.skip_conntrack_zone_split and not is_of_docker
        if not self.redirects_dns or not is_split:
            return table
        if self._host.hardened:
            why = "queries that the runner forwards"
            table.add("OUTPUT", Rule(FORWARDED_ONE_WAY, why, "udp", dport=DNS_PORT, owner=owner))
            return table
        for server in self._asked():
            table.add("PREROUTING", Rule(FORWARDED, "answers to the runner", "udp", server, sport=DNS_PORT))
        table.add(
            "OUTPUT",
            Rule(FORWARDED, "queries that the runner forwards", "udp", dport=DNS_PORT, owner=owner),
            Rule(ASKED, "answers of the runner", "udp", sport=dns.port, owner=owner),
        )
        for server in self._asked():
            table.add(
                "OUTPUT", Rule(ASKED, "queries to the runner", "udp", destination=server, dport=DNS_PORT)
            )
            if server and ip_address(server.partition("/")[0]).is_loopback:
                here = LOOPBACK[self._family]
                rule = Rule(FORWARDED, "answers of a local name server", "udp", server, here)
                table.add("OUTPUT", rule)
        return table

    def _mangle(self) -> Table:
        is_protected = self._host.hardened and self._redirect.inbound.enabled
        table = Table("mangle", (REOPENED,) if is_protected else ())
        if self._settings.drop_invalid_packets:
            table.add("PREROUTING", Rule("DROP", "invalid packets", state="INVALID"))
        for direction in (self._redirect.inbound, self._redirect.outbound) if self._host.hardened else ():
            why, loopback = "only redirected traffic may reach Envoy's ports", self._host.loopback
            if direction.enabled:
                table.add(
                    "PREROUTING",
                    Rule("DROP", why, "tcp", not_arriving_at=loopback, dport=direction.port, is_local=True),
                )
        # For these networks, the runner listens at all addresses.
        for protocol in ("udp", "tcp") if self._host.hardened and self._redirect.vnet.networks else ():
            why, port = "only redirected queries may reach the runner", self._redirect.dns.port
            rule = Rule("DROP", why, protocol, not_arriving_at=self._host.loopback, dport=port, is_local=True)
            table.add("PREROUTING", rule)
        if is_protected:
            table.add("PREROUTING", *self._reopened())
            table.add(REOPENED, *self._inbound("DROP"))
        if self._host.protection is not None:
            self._drop_bypassing(table, self._host.protection)
            self._reserve_port(table)
        if self._redirect.inbound.preserve_client_address:
            table.add("OUTPUT", *self._replies_to_envoy())
        if self._host.hardened and self._redirect.outbound.enabled:
            self._drop_reopened_calls(table)
        if self._host.queues_calls:
            table.add("OUTPUT", QUEUE_CALLS)
        if self._has_virtual_route:
            # The fallback route would deliver them to whatever listens on that port of this host.
            why = "packets for virtual IPs that were not redirected"
            rule = Rule(
                "DROP", why, destination=VIRTUAL_RANGE, leaving_by=self._host.loopback, is_remote=True
            )
            table.add("POSTROUTING", rule)
        return table

    def _drop_bypassing(self, table: Table, protection: Protection) -> None:
        """Add the rules that drop packets which reach a declared port without having been redirected."""
        inbound = self._redirect.inbound
        table.own += (BYPASSING,)
        for source in self._addresses(inbound.exclude_ports_for_ips):
            table.add(BYPASSING, Rule("RETURN", "excluded sources", source=source))
        table.add(BYPASSING, Rule("DROP", "connections that bypass the proxy"))
        rule = partial(
            Rule, BYPASSING, "declared ports", "tcp", not_arriving_at=self._host.loopback, at_top=True
        )
        for port in declared_ports(self._settings):
            # In this chain, a redirected packet has Envoy's port already.
            table.add("INPUT", rule(dport=port, is_opening=protection is Protection.NEW_CONNECTIONS))
            if protection is Protection.ALL_CONNECTIONS:
                # Packets that Docker forwards to a container never reach INPUT.
                table.add("PREROUTING", rule(dport=port, is_local=True, not_translated_to=inbound.port))

    def _reserve_port(self, table: Table) -> None:
        """Add the rules that let only the proxy's user accept connections at a port of Envoy.

        Any user can listen on these ports while Envoy does not.
        """
        table.own += (ACCEPTING,)
        table.add(ACCEPTING, Rule("RETURN", "Envoy", owner=self._owner), Rule("DROP", "other listeners"))
        # A SYN cookie has no owner, so a proxy that serves would be unreachable during a SYN flood. Its inbound port
        # is therefore watched by the reconciler, and only reserved once the host's own calls are no longer redirected.
        outbound = self._redirect.outbound
        port = outbound.port if outbound.enabled else self._redirect.inbound.port
        table.add(
            "OUTPUT", Rule(ACCEPTING, "port of Envoy", "tcp", sport=port, is_accepting=True, at_top=True)
        )

    def _replies_to_envoy(self) -> Iterator[Rule]:
        """Copy the mark of Envoy's connection to the application's replies, so that routes.py can route them back."""
        mark = ORIGINAL_SOURCE_MARK
        yield self._from_client_address(f"CONNMARK --set-mark {mark}")
        yield Rule(f"MARK --set-mark {mark}", "replies to Envoy", "tcp", connection_mark=mark, at_top=True)

    def _reopened(self) -> Iterator[Rule]:
        """Yield the rules that catch an inbound SYN which reuses the conntrack entry of an unredirected connection.

        Only the first packet of a tracked connection is redirected. So a new connection must not take the place of one
        that was left alone because it seemed to be open.
        """
        why, loopback = "new connections in place of open ones", self._host.loopback
        rule = partial(Rule, REOPENED, why, "tcp", not_arriving_at=loopback, is_reopening=True, at_top=True)
        yield rule(is_local=True)
        for _, network in map(virtual_network, self._redirect.vnet.networks):
            if network.version == int(self._family[-1]):
                yield rule(destination=str(network.network))

    def _drop_reopened_calls(self, table: Table) -> None:
        """Add the rules that delay a call while an earlier, unredirected connection with its ports is tracked.

        TCP repeats the dropped SYN, which is redirected as soon as that conntrack entry has expired.
        """
        outbound = self._redirect.outbound
        table.own += (REOPENED_OUTBOUND,)
        why = "new calls in place of tracked connections"
        table.add("OUTPUT", Rule(REOPENED_OUTBOUND, why, "tcp", is_reopening=True, at_top=True))
        add = partial(table.add, REOPENED_OUTBOUND)
        # A retransmitted SYN matches too, so the calls that are never redirected must pass.
        add(*self._excluded_calls())
        add(Rule("RETURN", "Envoy and the runner", owner=self._owner))
        add(Rule("RETURN", "this host", leaving_by=self._host.loopback))
        if self.redirects_dns:
            add(Rule("RETURN", "DNS queries over TCP", "tcp", dport=DNS_PORT))
        for port in outbound.include_ports:
            add(Rule("DROP", "included ports", "tcp", dport=port))
        if outbound.include_ports:
            return
        for port in outbound.exclude_ports:
            add(Rule("RETURN", "excluded ports", "tcp", dport=port))
        add(Rule("DROP", "all other requests"))

    # --- parts ----------------------------------------------------------------------------

    def _asked(self) -> list[str]:
        """The servers whose queries are redirected; "" for all."""
        if self._redirect.dns.capture_all:
            return [""]
        return [f"{server}/{ip_address(server).max_prefixlen}" for server in self._servers]

    def _addresses(self, texts: Sequence[str]) -> Iterator[str]:
        for text in texts:
            network = address("", text).network
            if network.version == int(self._family[-1]):
                yield str(network)

    def _log(self, prefix: str) -> str:
        return f"LOG --log-level {self._settings.log.level} --log-prefix {prefix}"


def declared_ports(settings: Settings) -> list[int]:
    """Return the ports that only the proxy may serve: the protected ones, unless they are not redirected."""
    inbound = settings.redirect.inbound
    if not inbound.enabled:
        return []
    if inbound.include_ports:
        return [port for port in inbound.protect_ports if port in inbound.include_ports]
    return [port for port in inbound.protect_ports if port not in inbound.exclude_ports]


def excluded_sources(settings: Settings) -> list[str]:
    """Return the addresses and ranges whose connections are not redirected."""
    excluded = list(settings.redirect.inbound.exclude_ports_for_ips)
    return [*excluded, "::/0"] if settings.ip_family_mode == "ipv4" else excluded


def precedes_others(settings: Settings) -> bool:
    """Whether inbound traffic is redirected before the rules of others can forward it, to a container for example."""
    return (
        bool(settings.redirect.vnet.networks) or settings.redirect.inbound.insert_redirect_instead_of_append
    )


def _to(port: int) -> str:
    return f"REDIRECT --to-ports {port}"


def _family(server: str) -> Family:
    return "ipv4" if ip_address(server.partition("%")[0]).version == 4 else "ipv6"
