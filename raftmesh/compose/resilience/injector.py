"""The program that observes and disturbs the packets of one network namespace. It needs only Python and iptables.

Each line of its input is a Fault in JSON, which replaces the former one at once, or `null`. It responds to each with a
Sample. When its input ends, so does the fault. Every rule leads through a queue that the kernel bypasses if nobody
reads it, so the fault also ends if this process is killed.

Its container joins a network namespace of the project, never the host's. It has NET_ADMIN and NET_RAW, but no volume
and no Docker socket. Of each packet it sees only the beginning, and it reports only addresses, ports, counts, times
and 4xx statuses.
"""

from __future__ import annotations

import heapq
import json
import math
import select
import socket
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Literal, NamedTuple

from dp.linux.packet_queue import FIN, RST, SYN, Packet, PacketQueue, Verdict
from raftmesh.compose.resilience import replies
from raftmesh.compose.resilience.connections import (
    CONNECTIONS_MAX,
    Connections,
    Key,
    Wait,
    begins_http_request,
    client_error,
    is_opening,
    key_of,
)

QUEUE = 5959
CUT_QUEUE = 5960
RESET_MARK = 0x5959
FLOWS_MAX = 2000
"""The limit for each kind of flow."""
# Data that follows within this time, and acknowledges no further request, belongs to the same response.
RESPONSE_GAP_S = 0.1
READY = "ready"
_RESOLVER = "127.0.0.11"  # Docker's, in each namespace
# The longest name fits in this part of a DNS query.
_COPIED_BYTES = 320
_PORTS_INTERVAL_S = 0.5
_ENQUEUE = f"-j NFQUEUE --queue-num {QUEUE} --queue-bypass"
# A packet that is accepted skips the rest of its table. So these rules come last in `mangle`, and bypass no firewall.
_JUMPS = {
    "INPUT": ("mangle", "-A", "INPUT ! -i lo"),
    "POSTROUTING": ("mangle", "-A", "POSTROUTING ! -o lo"),
    "LOOKUP": ("mangle", "-A", "OUTPUT -o lo"),
    "OUTPUT": ("filter", "-I", "OUTPUT ! -o lo"),
}

Action = Literal["observe", "cut", "hang", "slow", "error", "isolate"]


class Fault(NamedTuple):
    """The treatment of a namespace's packets. `isolate` applies to all packets of a peer, the others to calls.

    Attributes:
        port: The callee's TCP port; 0 for all.
        addresses: Those of the peer.
        is_inverted: The peer is every address except these.
        is_one_way: The callee sends no data, so `hang` and `slow` apply to its acknowledgements instead.
        port_latencies_s: For `slow`, pairs of a port and a latency that replaces `latency_s` there.
        missing_names: The host names that do not exist. Docker would pass them on to the host's resolver.
    """

    action: Action = "observe"
    port: int = 0
    addresses: Sequence[str] = ()
    is_inverted: bool = False
    is_one_way: bool = False
    latency_s: float = 0.0
    port_latencies_s: Sequence[tuple[int, float]] = ()
    missing_names: Sequence[str] = ()

    def applies_to(self, peer: str, port: int) -> bool:
        """Return whether this is the fault's peer and port."""
        return self.port in (0, port) and (peer in self.addresses) != self.is_inverted


class Flow(NamedTuple):
    """The packets of one kind that were exchanged with one peer.

    Attributes:
        kind: `request` and `response` belong to a TCP call of this namespace. `http` counts its HTTP requests, and
            `connect` its attempts to connect. `datagram` is UDP that it sends, and `incoming` is a connection to it.
        port: The server's port.
    """

    kind: Literal["request", "response", "http", "connect", "datagram", "incoming"]
    peer: str
    port: int


class Sample(NamedTuple):
    """The traffic of a namespace since the beginning of its fault.

    Attributes:
        flows: The number of packets by flow.
        hits: The number of packets and lookups that met the fault.
        sent: The number of TCP packets with data that the namespace has sent.
        listening_ports: Its servers' TCP ports. Once it has served a request, those that were ever called count.
        client_errors: The HTTP statuses from 400 to 499 with which it has responded.
    """

    flows: Sequence[tuple[Flow, int]] = ()
    waits: Sequence[Wait] = ()
    hits: int = 0
    sent: int = 0
    listening_ports: Sequence[int] = ()
    client_errors: Sequence[int] = ()


def rules(fault: Fault, *, ipv6: bool) -> dict[str, list[str]]:
    """Return the iptables rules that queue the packets for a fault, by the name of their chain."""
    queued = [f"-p tcp {_ENQUEUE}", f"-p udp {_ENQUEUE}"]
    if fault.action != "isolate" and not fault.is_one_way:
        # Nearly half of all packets only acknowledge others.
        queued.insert(0, f"-p tcp --tcp-flags ALL ACK -m length --length 0:{72 if ipv6 else 52} -j RETURN")
    # The kernel does not queue the reset of a firewall's REJECT, but drops it. The overlay refuses closed ports so.
    refusal = "-p tcp --tcp-flags RST RST -m conntrack ! --ctstatus CONFIRMED -j RETURN"
    return {
        "INPUT": queued,
        "POSTROUTING": queued if fault.action == "isolate" else [refusal, *queued],
        "LOOKUP": [] if ipv6 else [f"-d {_RESOLVER} -p udp --dport 53 {_ENQUEUE}"],
        "OUTPUT": _cut_rules(fault, ipv6=ipv6) if fault.action == "cut" else [],
    }


def _cut_rules(fault: Fault, *, ipv6: bool) -> list[str]:
    addresses = [address for address in fault.addresses if (":" in address) == ipv6]
    reset = f"-p tcp -m mark --mark {RESET_MARK} -j REJECT --reject-with tcp-reset"
    # The caller's own resets pass, so that the callee learns of the end, too.
    enqueue = (
        f"-p tcp --dport {fault.port} --tcp-flags RST NONE -j NFQUEUE --queue-num {CUT_QUEUE} --queue-bypass"
    )
    if fault.is_inverted:
        return [reset, *(f"-d {address} -j RETURN" for address in addresses), enqueue]
    return [reset, *(f"-d {address} {enqueue}" for address in addresses)]


def _listening_ports() -> set[int]:
    """Return this namespace's listening TCP ports. Conntrack does not know the direction of older connections."""
    ports = set()
    for table in Path("/proc/net").glob("tcp*"):
        for line in table.read_text().splitlines()[1:]:
            _, local, _, state, *_ = line.split()
            if state == "0A":
                ports.add(int(local.partition(":")[2], 16))
    return ports


def _search_domains() -> list[str]:
    """Return the domains that the namespace's programs append to a host name."""
    for line in Path("/etc/resolv.conf").read_text().lower().splitlines():
        if line.startswith("search"):
            return [domain.rstrip(".") for domain in line.split()[1:]]
    return []


def flow_of(packet: Packet, server_ports: Collection[int]) -> Flow | None:
    """Return the flow of a TCP packet; None if it shows no activity, like the keepalive of an idle connection."""
    if not (is_opening(packet) or packet.has_data):
        return None
    if not packet.is_incoming:
        is_served = packet.source_port in server_ports
        return None if is_served else Flow("request", packet.destination, packet.destination_port)
    if is_opening(packet) or packet.destination_port in server_ports:
        return Flow("incoming", packet.source, packet.destination_port)
    return Flow("response", packet.source, packet.source_port)


class Latency:
    """Delays each response once. To delay each of its TCP windows would make a large response hang."""

    def __init__(self, latency_s: float, port_latencies_s: Iterable[tuple[int, float]] = ()) -> None:
        self._latency_s = latency_s
        self._port_latencies_s = dict(port_latencies_s)
        self._responses: dict[tuple[str, int], tuple[int, float]] = {}

    def due_s(self, packet: Packet, now_s: float) -> float:
        """Return the time at which to deliver a packet of the callee. Those of a connection keep their order."""
        connection = packet.source, packet.destination_port
        acknowledged, due_s = self._responses.get(connection, (-1, 0.0))
        if packet.acknowledged != acknowledged or now_s > due_s + RESPONSE_GAP_S:
            due_s = now_s + self._port_latencies_s.get(packet.source_port, self._latency_s)
        due_s = max(due_s, now_s)
        self._responses[connection] = packet.acknowledged, due_s
        return due_s


class _Firewall:
    """Our chains for one version of IP."""

    def __init__(self, *, ipv6: bool) -> None:
        self._ipv6 = ipv6
        self._rules: dict[str, list[str]] = {}
        self._program = "ip6tables" if ipv6 else "iptables"
        if subprocess.run([self._program, "--list-rules"], capture_output=True).returncode:
            # This kernel has no nftables.
            self._program += "-legacy"

    def switch(self, fault: Fault) -> None:
        """Create the chains, or replace the rules that differ from those of the former fault."""
        commands: dict[str, list[str]] = {"mangle": [], "filter": []}
        for name, lines in rules(fault, ipv6=self._ipv6).items():
            table, insertion, hook = _JUMPS[name]
            chain = f"RAFTMESH-TEST-{name}"
            if lines != self._rules.get(name):
                commands[table] += [
                    f":{chain} - [0:0]",
                    f"-F {chain}",
                    *(f"-A {chain} {line}" for line in lines),
                ]
            if name not in self._rules:
                commands[table].append(f"{insertion} {hook} -j {chain}")
            self._rules[name] = lines
        for table, lines in commands.items():
            if lines and (error := self._restore(table, lines)):
                raise OSError(error)

    def remove(self) -> None:
        for name, (table, _, hook) in _JUMPS.items():
            chain = f"RAFTMESH-TEST-{name}"
            self._restore(table, [f"-D {hook} -j {chain}", f"-F {chain}", f"-X {chain}"])

    def _restore(self, table: str, commands: list[str]) -> str:
        text = "\n".join([f"*{table}", *commands, "COMMIT\n"])
        done = subprocess.run(
            [f"{self._program}-restore", "--noflush"], input=text, capture_output=True, text=True
        )
        return f"{self._program}: {done.stderr}" if done.returncode else ""


def _send(packet: bytes, destination: str) -> None:
    family = socket.AF_INET6 if ":" in destination else socket.AF_INET
    with socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_RAW) as raw:
        raw.sendto(packet, (destination, 0))


class _Injection:
    def __init__(self, firewalls: Sequence[_Firewall]) -> None:
        self._firewalls = firewalls
        self._queue = PacketQueue(QUEUE, _COPIED_BYTES)
        self._cut_queue = PacketQueue(CUT_QUEUE)
        self._listening_ports = _listening_ports()
        self._ports_read_s = time.monotonic()
        self._server_ports = set(self._listening_ports)
        self._connections = Connections()
        self._held: list[tuple[float, Packet]] = []
        # The connections on which we have responded in place of the server, the oldest first.
        self._taken_over: dict[Key, None] = {}
        self._has_served = False

    def begin(self, fault: Fault) -> None:
        """Replace the fault, and count the traffic anew."""
        for firewall in self._firewalls:
            firewall.switch(fault)
        # Without the withheld packets, the recovery would wait for TCP's back-off.
        if fault.action != "slow":
            self._release(math.inf)
        self._fault = fault
        self._latency = Latency(
            fault.latency_s if fault.action == "slow" else math.inf, fault.port_latencies_s
        )
        self._missing_names = set(fault.missing_names)
        for domain in _search_domains() if fault.missing_names else ():
            self._missing_names.update(f"{name}.{domain}" for name in fault.missing_names)
        self._flows: Counter[Flow] = Counter()
        self._flows_by_kind: Counter[str] = Counter()
        self._datagram_peers: set[Key] = set()
        self._hits = 0
        self._sent = 0
        self._client_errors: set[int] = set()
        self._connections.reset(time.monotonic())

    def serve(self) -> None:
        while True:
            wait_s = self._held[0][0] - time.monotonic() if self._held else math.inf
            sources = [sys.stdin, self._queue, self._cut_queue]
            readable, _, _ = select.select(sources, [], [], min(max(wait_s, 0), 60))
            if self._queue in readable and (packet := self._queue.receive()):
                self._treat(packet)
            if self._cut_queue in readable and (packet := self._cut_queue.receive()):
                # Even the acknowledgement of an earlier response shows the caller that its connection is broken.
                self._hits += not packet.flags & FIN
                self._connections.deliver(packet._replace(flags=RST), time.monotonic(), is_served=False)
                self._cut_queue.decide(packet.id, Verdict.REPEAT, RESET_MARK)
            self._release(time.monotonic())
            if sys.stdin in readable:
                if not (line := sys.stdin.readline()):
                    return
                if fields := json.loads(line):
                    self.begin(Fault(*fields))
                print(json.dumps(self._sample()), flush=True)

    def _sample(self) -> Sample:
        # The kernel needs some milliseconds for that, in which no packet gets its verdict.
        if time.monotonic() > self._ports_read_s + _PORTS_INTERVAL_S and not self._has_served:
            self._ports_read_s = time.monotonic()
            self._listening_ports = _listening_ports()
        return Sample(
            flows=list(self._flows.items()),
            waits=self._connections.waits(time.monotonic()),
            hits=self._hits,
            sent=self._sent,
            listening_ports=sorted(self._server_ports if self._has_served else self._listening_ports),
            client_errors=sorted(self._client_errors),
        )

    def finish(self) -> None:
        """Deliver the packets that the kernel would drop with the queue."""
        self._release(math.inf)
        while select.select([self._queue], [], [], 0)[0]:
            if packet := self._queue.receive():
                self._queue.decide(packet.id, Verdict.ACCEPT)

    def _treat(self, packet: Packet) -> None:
        fault = self._fault
        peer, port, _ = key_of(packet)
        if peer == _RESOLVER:
            self._treat_lookup(packet)
        elif fault.action == "isolate" and fault.applies_to(peer, port):
            self._hits += 1
            self._queue.decide(packet.id, Verdict.DROP)
        elif packet.protocol == socket.IPPROTO_UDP:
            self._treat_datagram(packet)
        else:
            if packet.flags & SYN and packet.is_incoming == is_opening(packet):
                self._server_ports.add(key_of(packet)[2])
            self._count(flow_of(packet, self._server_ports))
            self._sent += packet.has_data and not packet.is_incoming
            if self._is_served(packet):
                self._has_served |= packet.has_data and not packet.is_incoming
                if status := client_error(packet):
                    self._client_errors.add(status)
                self._deliver(packet)
            elif packet.is_incoming:
                self._treat_response(packet)
            else:
                self._treat_request(packet)

    def _treat_lookup(self, query: Packet) -> None:
        if replies.queried_name(query) not in self._missing_names:
            self._queue.decide(query.id, Verdict.ACCEPT)
            return
        self._hits += 1
        self._queue.decide(query.id, Verdict.DROP)
        _send(replies.name_error(query), query.source)

    def _treat_datagram(self, packet: Packet) -> None:
        if packet.is_incoming:
            if len(self._datagram_peers) < CONNECTIONS_MAX:
                self._datagram_peers.add(key_of(packet))
        elif key_of(packet) not in self._datagram_peers:
            self._count(Flow("datagram", packet.destination, packet.destination_port))
        self._queue.decide(packet.id, Verdict.ACCEPT)

    def _treat_request(self, packet: Packet) -> None:
        fault = self._fault
        key = key_of(packet)
        if is_opening(packet):
            self._taken_over.pop(key, None)
            self._count(Flow("connect", packet.destination, packet.destination_port))
        if key in self._taken_over and not packet.flags & RST:
            self._queue.decide(packet.id, Verdict.DROP)
            if packet.has_data or packet.flags & FIN:
                _send(replies.tcp_reply(packet), packet.source)
            return
        if begins_http_request(packet):
            self._count(Flow("http", packet.destination, packet.destination_port))
            if fault.action == "error" and fault.applies_to(packet.destination, packet.destination_port):
                self._respond_with_error(packet)
                return
        self._deliver(packet)

    def _respond_with_error(self, request: Packet) -> None:
        """Take over a connection, whose request the server never sees."""
        self._hits += 1
        if len(self._taken_over) >= CONNECTIONS_MAX:
            del self._taken_over[next(iter(self._taken_over))]
        self._taken_over[key_of(request)] = None
        self._queue.decide(request.id, Verdict.DROP)
        _send(replies.tcp_reply(request, replies.UNAVAILABLE), request.source)
        _send(replies.tcp_reset(request), request.destination)

    def _treat_response(self, packet: Packet) -> None:
        fault = self._fault
        is_late = fault.action in ("hang", "slow") and fault.applies_to(packet.source, packet.source_port)
        # The callee still accepts connections and executes requests. Only then can a retry double a write.
        if is_late and (fault.is_one_way or packet.has_data or packet.flags & (FIN | RST)):
            self._hits += fault.is_one_way or packet.has_data
            self._connections.withhold(packet)
            heapq.heappush(self._held, (self._latency.due_s(packet, time.monotonic()), packet))
        else:
            self._deliver(packet)

    def _is_served(self, packet: Packet) -> bool:
        return key_of(packet)[2] in self._server_ports

    def _deliver(self, packet: Packet) -> None:
        self._connections.deliver(packet, time.monotonic(), is_served=self._is_served(packet))
        self._queue.decide(packet.id, Verdict.ACCEPT)

    def _count(self, flow: Flow | None) -> None:
        if flow is None:
            return
        if flow not in self._flows:
            if self._flows_by_kind[flow.kind] == FLOWS_MAX:
                return
            self._flows_by_kind[flow.kind] += 1
        self._flows[flow] += 1

    def _release(self, now_s: float) -> None:
        while self._held and self._held[0][0] <= now_s:
            self._deliver(heapq.heappop(self._held)[1])


def main() -> None:
    """Inject the faults that standard input names, until that is closed."""
    firewalls = [_Firewall(ipv6=False)]
    ipv6_addresses = Path("/proc/net/if_inet6")
    if ipv6_addresses.exists() and "00" in ipv6_addresses.read_text().split()[3::6]:  # the global scope
        firewalls.append(_Firewall(ipv6=True))
    # The rules of a killed predecessor would come to life with the queue.
    for firewall in firewalls:
        firewall.remove()
    injection = _Injection(firewalls)
    try:
        injection.begin(Fault())
        print(READY, flush=True)
        injection.serve()
    finally:
        for firewall in firewalls:
            firewall.remove()
        injection.finish()


if __name__ == "__main__":
    main()
