"""Connects a real Envoy to the xDS server, and records the stream's events."""

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from chaos.memory.admission import admit_all
from chaos.memory.ads_server import ListeningAdsServer
from chaos.waiting import eventually
from dp.ports import free_port
from tests.support.xds.fixtures import StaticSource, cluster, endpoints, listener, route
from tests.support.xds.real_envoy import Envoy, bootstrap, running, upstream
from xds.proto import msg
from xds.protocol.effects import Acked, Effect
from xds.server.stream import Observer, Stream
from xds.types import Encoded

# Envoy withholds cluster ACKs for 15 s when endpoints do not follow; it takes milliseconds when
# they do. In between lies any machine's noise.
PROMPT_S = 10.0


@dataclass
class Journal:
    effects: list[Effect] = field(default_factory=list)
    opened: int = 0

    def stream_opened(self, stream: Stream) -> None:
        self.opened += 1

    def stream_effect(self, stream: Stream, effect: Effect) -> None:
        self.effects.append(effect)

    def stream_closed(self, stream: Stream) -> None:
        return

    def acks(self, type_url: str) -> list[Acked]:
        return [e for e in self.effects if isinstance(e, Acked) and e.type_url == type_url]


@dataclass
class Rig:
    source: StaticSource
    journal: Journal
    server: ListeningAdsServer
    envoy: Envoy
    ads_port: int
    port: int
    a: int
    b: int

    async def answers(self, text: str, port: int | None = None) -> None:
        async def check() -> bool:
            return (await self.envoy.get(port or self.port))[1] == text

        await eventually(check, f"the listener answers {text}")

    async def acked(self, type_url: str, count: int) -> None:
        async def check() -> bool:
            return len(self.journal.acks(type_url)) >= count

        await eventually(check, f"{count} ACKs of {type_url}", PROMPT_S)


@asynccontextmanager
async def rig(
    directory: Path, api_type: str = "DELTA_GRPC", observers: Sequence[Observer] = ()
) -> AsyncIterator[Rig]:
    """An Envoy that serves `backend`, at first upstream A, on one listener."""
    async with AsyncExitStack() as stack:
        ports = [await stack.enter_async_context(upstream(tag)) for tag in "AB"]
        port = free_port()
        source, journal = StaticSource(), Journal()
        source.put(
            cluster("backend"),
            endpoints("backend", ports[0]),
            listener("in", port, "r"),
            route("r", "backend"),
        )
        server = ListeningAdsServer(source, admit_all(), observers=[journal, *observers])
        ads_port = await server.start("127.0.0.1:0")
        stack.push_async_callback(server.stop, 0)
        config = bootstrap(ads_port, free_port(), "default.dp-1", api_type)
        envoy = await stack.enter_async_context(running(directory, config))
        the_rig = Rig(source, journal, server, envoy, ads_port, port, ports[0], ports[1])
        await the_rig.answers("A")
        yield the_rig


def unknown_filter(name: str, port: int) -> tuple[str, Encoded]:
    """A listener with a filter that Envoy does not have."""
    config = msg("google.protobuf.Any")(type_url="type.googleapis.com/does.not.Exist", value=b"")
    return listener(name, port, "r", [{"name": "no-such-filter", "typed_config": config}])
