"""The program that observes or disturbs the packets of one network namespace. It needs only Python and iptables.

The first line of its input is a Fault in JSON, which begins at once. It answers each line with the packets seen so far.
When its input ends, so does the fault. Every rule leads through a queue that the kernel bypasses if nobody reads it, so
the fault also ends if this process is killed.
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
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Literal, NamedTuple

from dp.transparent_proxy.packet_queue import ACK, FIN, RST, SYN, Packet, PacketQueue, Verdict

QUEUE = 5959
RESET_MARK = 0x5959
FLOWS_MAX = 2000
"""The limit for each kind of flow."""
# Data that follows within this time, and acknowledges no further request, belongs to the same response.
RESPONSE_GAP_S = 0.1
READY = "ready"
_ENQUEUE = f"-j NFQUEUE --queue-num {QUEUE} --queue-bypass"
# A packet that is accepted skips the rest of its table. So these rules come last in `mangle`, and bypass no firewall.
_JUMPS = {
    "INPUT": ("mangle", "-A", "! -i lo"),
    "POSTROUTING": ("mangle", "-A", "! -o lo"),
    "OUTPUT": ("filter", "-I", "! -o lo"),
}

Action = Literal["observe", "cut", "hang", "slow", "isolate"]


class Fault(NamedTuple):
    """The treatment of a namespace's packets. `cut`, `hang` and `slow` apply to its calls of one TCP port.

    Attributes:
        addresses: Those of the callee.
        is_inverted: The callee is every address except these.
        is_one_way: The callee sends no data, so `hang` and `slow` apply to its acknowledgements instead.
    """

    action: Action
    port: int = 0
    addresses: Sequence[str] = ()
    is_inverted: bool = False
    is_one_way: bool = False
    latency_s: float = 0.0


class Flow(NamedTuple):
    """The packets of one kind that were exchanged with one peer.

    Attributes:
        kind: `request` and `response` belong to a TCP call of this namespace, `datagram` is UDP that it sends, and
            `incoming` is a connection to it.
        port: The server's port.
    """

    kind: Literal["request", "response", "datagram", "incoming"]
    peer: str
    port: int


def rules(fault: Fault, *, ipv6: bool) -> dict[str, list[str]]:
    """Return the iptables rules that queue the packets of a fault, by their built-in chain."""
    if fault.action == "isolate":
        return {"INPUT": [_ENQUEUE], "POSTROUTING": [_ENQUEUE]}
    if fault.action == "observe":
        tcp = f"-p tcp {_ENQUEUE}"
        return {"INPUT": [tcp], "POSTROUTING": [tcp, f"-p udp -m conntrack --ctdir ORIGINAL {_ENQUEUE}"]}
    addresses = [address for address in fault.addresses if (":" in address) == ipv6]

    def for_callee(option: str, rule: str) -> list[str]:
        if fault.is_inverted:
            return [*(f"{option} {address} -j RETURN" for address in addresses), rule]
        return [f"{option} {address} {rule}" for address in addresses]

    if fault.action == "cut":
        reset = f"-p tcp -m mark --mark {RESET_MARK} -j REJECT --reject-with tcp-reset"
        # The caller's own resets pass, so that the callee learns of the end, too.
        return {
            "OUTPUT": [
                reset,
                *for_callee("-d", f"-p tcp --dport {fault.port} --tcp-flags RST NONE {_ENQUEUE}"),
            ]
        }
    return {"INPUT": for_callee("-s", f"-p tcp --sport {fault.port} {_ENQUEUE}")}


def _listening_ports() -> set[int]:
    """Return this namespace's listening TCP ports. Conntrack does not know the direction of older connections."""
    ports = set()
    for table in Path("/proc/net").glob("tcp*"):
        for line in table.read_text().splitlines()[1:]:
            _, local, _, state, *_ = line.split()
            if state == "0A":
                ports.add(int(local.partition(":")[2], 16))
    return ports


def flow_of(packet: Packet, server_ports: Collection[int]) -> Flow | None:
    """Return the flow of a packet; None if it shows no activity, like the keepalive of an idle connection."""
    opens = packet.flags & (SYN | ACK) == SYN
    if not (opens or packet.has_data):
        return None
    if packet.protocol == socket.IPPROTO_UDP:
        return Flow("datagram", packet.destination, packet.destination_port)
    if not packet.is_incoming:
        is_served = packet.source_port in server_ports
        return None if is_served else Flow("request", packet.destination, packet.destination_port)
    if opens or packet.destination_port in server_ports:
        return Flow("incoming", packet.source, packet.destination_port)
    return Flow("response", packet.source, packet.source_port)


class Latency:
    """Delays each response once. To delay each of its TCP windows would make a large response hang."""

    def __init__(self, latency_s: float) -> None:
        self._latency_s = latency_s
        self._responses: dict[tuple[str, int], tuple[int, float]] = {}

    def due_s(self, packet: Packet, now_s: float) -> float:
        """Return the time at which to deliver a packet of the callee. Those of a connection keep their order."""
        connection = packet.source, packet.destination_port
        acknowledged, due_s = self._responses.get(connection, (-1, 0.0))
        if packet.acknowledged != acknowledged or now_s > due_s + RESPONSE_GAP_S:
            due_s = now_s + self._latency_s
        due_s = max(due_s, now_s)
        self._responses[connection] = packet.acknowledged, due_s
        return due_s


class _Firewall:
    """Our chains for one version of IP."""

    def __init__(self, *, ipv6: bool) -> None:
        self._ipv6 = ipv6
        self._program = "ip6tables" if ipv6 else "iptables"
        if subprocess.run([self._program, "--list-rules"], capture_output=True).returncode:
            # This kernel has no nftables.
            self._program += "-legacy"

    def install(self, fault: Fault) -> None:
        for hook, lines in rules(fault, ipv6=self._ipv6).items():
            table, insertion, interface = _JUMPS[hook]
            chain = f"RAFTMESH-TEST-{hook}"
            commands = [f":{chain} - [0:0]", *(f"-A {chain} {line}" for line in lines)]
            commands.append(f"{insertion} {hook} {interface} -j {chain}")
            if error := self._restore(table, commands):
                raise OSError(error)

    def remove(self) -> None:
        for hook, (table, _, interface) in _JUMPS.items():
            chain = f"RAFTMESH-TEST-{hook}"
            self._restore(table, [f"-D {hook} {interface} -j {chain}", f"-F {chain}", f"-X {chain}"])

    def _restore(self, table: str, commands: list[str]) -> str:
        text = "\n".join([f"*{table}", *commands, "COMMIT\n"])
        done = subprocess.run(
            [f"{self._program}-restore", "--noflush"], input=text, capture_output=True, text=True
        )
        return f"{self._program}: {done.stderr}" if done.returncode else ""


class _Injection:
    def __init__(self, fault: Fault, queue: PacketQueue) -> None:
        self._fault = fault
        self._queue = queue
        self._flows: Counter[Flow] = Counter()
        self._flows_by_kind: Counter[str] = Counter()
        self._server_ports = _listening_ports()
        self._latency = Latency(fault.latency_s if fault.action == "slow" else math.inf)
        self._held: list[tuple[float, int]] = []

    def serve(self) -> None:
        self._report()
        while True:
            wait_s = self._held[0][0] - time.monotonic() if self._held else math.inf
            readable, _, _ = select.select([sys.stdin, self._queue], [], [], min(max(wait_s, 0), 60))
            if self._queue in readable and (packet := self._queue.receive()):
                self._treat(packet)
            self._release(time.monotonic())
            if sys.stdin in readable:
                if not sys.stdin.readline():
                    return
                self._report()

    def finish(self) -> None:
        """Deliver the withheld packets, so that the recovery does not wait for TCP's back-off."""
        self._release(math.inf)
        while select.select([self._queue], [], [], 0)[0]:
            if packet := self._queue.receive():
                self._treat(packet)
                self._release(math.inf)

    def _treat(self, packet: Packet) -> None:
        fault = self._fault
        if fault.action == "observe":
            if not packet.is_incoming and packet.flags & (SYN | ACK) == SYN | ACK:
                self._server_ports.add(packet.source_port)
            self._count(flow_of(packet, self._server_ports))
            self._queue.decide(packet.id, Verdict.ACCEPT)
        elif fault.action == "isolate":
            self._queue.decide(packet.id, Verdict.DROP)
        elif fault.action == "cut":
            if not packet.flags & FIN:
                self._count(Flow("request", packet.destination, fault.port))
            self._queue.decide(packet.id, Verdict.REPEAT, RESET_MARK)
        elif fault.is_one_way or packet.has_data or packet.flags & (FIN | RST):
            if fault.is_one_way or packet.has_data:
                self._count(Flow("response", packet.source, fault.port))
            heapq.heappush(self._held, (self._latency.due_s(packet, time.monotonic()), packet.id))
        else:
            # The callee accepts connections and executes requests. Only then can a retry double a write.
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
            self._queue.decide(heapq.heappop(self._held)[1], Verdict.ACCEPT)

    def _report(self) -> None:
        print(json.dumps(list(self._flows.items())), flush=True)


def main() -> None:
    """Inject the fault that standard input names, until that is closed."""
    firewalls = [_Firewall(ipv6=False)]
    ipv6_addresses = Path("/proc/net/if_inet6")
    if ipv6_addresses.exists() and "00" in ipv6_addresses.read_text().split()[3::6]:  # the global scope
        firewalls.append(_Firewall(ipv6=True))
    # The rules of a killed predecessor would come to life with the queue.
    for firewall in firewalls:
        firewall.remove()
    queue = PacketQueue(QUEUE)
    print(READY, flush=True)
    line = sys.stdin.readline()
    if not line:
        return
    fault = Fault(*json.loads(line))
    injection = _Injection(fault, queue)
    try:
        for firewall in firewalls:
            firewall.install(fault)
        injection.serve()
    finally:
        for firewall in firewalls:
            firewall.remove()
        injection.finish()


if __name__ == "__main__":
    main()
