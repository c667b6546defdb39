"""Configure the h2 library's HTTP/2 state machine with our limits, and reduce its memory per connection."""

from collections.abc import Iterator

from h2.config import H2Configuration
from h2.connection import H2Connection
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


class H2Server(H2Connection):
    """The server-side HTTP/2 state of one connection. Call `release` when the connection has ended."""

    # The number of closed streams that h2 remembers. Its default can take megabytes per connection.
    MAX_CLOSED_STREAMS = limits.STREAMS_PER_CONNECTION_MAX

    def __init__(self) -> None:
        super().__init__(_CONFIG)
        self.local_settings, self.remote_settings = _OWN_SETTINGS, _ClientSettings()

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
