"""Configure the h2 library's HTTP/2 state machine with our limits, and reduce its memory per connection."""

from collections.abc import Buffer, Iterator

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import Event, PingReceived
from h2.settings import ChangedSetting, SettingCodes, Settings

from xds import limits

# Response headers need no validation: they are constants, except for the status message, which is escaped.
_CONFIG = H2Configuration(
    client_side=False, validate_outbound_headers=False, normalize_outbound_headers=False
)
# The server's settings never change, so all connections share one object.
_OWN_SETTINGS = Settings(
    client=False,
    initial_values={
        SettingCodes.INITIAL_WINDOW_SIZE: limits.STREAM_WINDOW_BYTES,
        SettingCodes.MAX_CONCURRENT_STREAMS: limits.STREAMS_PER_CONNECTION_MAX,
        SettingCodes.MAX_HEADER_LIST_SIZE: H2Connection.DEFAULT_MAX_HEADER_LIST_SIZE,
    },
)
_DEFAULTS = dict(Settings(client=True))
_KNOWN = frozenset(SettingCodes)
# The headers of these frames: length, type, flags and stream. Eight opaque bytes follow.
_PING, _PING_ACK = bytes.fromhex("000008 06 00 00000000"), bytes.fromhex("000008 06 01 00000000")
_PING_BYTES = len(_PING) + 8


class H2Server(H2Connection):
    """The server-side HTTP/2 state of one connection. Call `release` when the connection has ended."""

    # The number of closed streams that h2 remembers. Its default can take megabytes per connection.
    MAX_CLOSED_STREAMS = limits.STREAMS_PER_CONNECTION_MAX

    def __init__(self) -> None:
        super().__init__(_CONFIG)
        self.local_settings, self.remote_settings = _OWN_SETTINGS, _ClientSettings()

    def receive_data(self, data: Buffer) -> list[Event]:
        """Like h2's, with a short cut for a lone PING, which each proxy sends every few seconds.

        A ping changes no state (RFC 9113, 6.7), and h2's objects for it cost more than reading and answering it.
        """
        received, buffer = bytes(data), self.incoming_buffer
        is_ping = len(received) == _PING_BYTES and received.startswith(_PING)
        # The same bytes could be the middle of another frame, or interrupt a block of headers.
        if not is_ping or buffer._data or buffer._headers_buffer or buffer._preamble:
            return super().receive_data(received)
        opaque = received.removeprefix(_PING)
        self._data_to_send += _PING_ACK + opaque
        return [PingReceived(ping_data=opaque)]

    def release(self) -> None:
        """Break h2's reference cycle, so that this object is freed without a full garbage collection."""
        self._frame_dispatch_table.clear()


class _ClientSettings(Settings):
    """A compact store for a client's HTTP/2 settings.

    h2 keeps a 760-byte queue of unacknowledged values for each setting. A server does not need these queues, because it
    acknowledges each SETTINGS frame at once.
    """

    def __init__(self) -> None:
        self._client = True
        self._values = dict(_DEFAULTS)
        self._received: dict[int, int] = {}

    def __getitem__(self, key: int) -> int:
        return self._values[key]

    def __setitem__(self, key: int, value: int) -> None:
        """Record a received setting, which h2 has already validated. Ignore unknown ones (RFC 9113, 6.5.2)."""
        if key in _KNOWN:
            self._received[key] = value

    def __iter__(self) -> Iterator[int]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def acknowledge(self) -> dict[int, ChangedSetting]:
        received, self._received = self._received, {}
        changes = {key: ChangedSetting(key, self._values.get(key), value) for key, value in received.items()}
        self._values |= received
        return changes
