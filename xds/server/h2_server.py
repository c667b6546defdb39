"""The server's state machine of the library h2, with our limits, and with less memory for each connection."""

from __future__ import annotations

from collections.abc import Iterator

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.settings import ChangedSetting, SettingCodes, Settings

from xds import limits

# The headers of responses are constants, and a status whose text is escaped.
_CONFIG = H2Configuration(
    client_side=False, validate_outbound_headers=False, normalize_outbound_headers=False
)
# They never change, so all connections share them.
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
    """Call `release` when the connection has ended."""

    MAX_CLOSED_STREAMS = limits.STREAMS_PER_CONNECTION_MAX  # that are remembered; the default takes megabytes

    def __init__(self) -> None:
        super().__init__(_CONFIG)
        self.local_settings, self.remote_settings = _OWN_SETTINGS, _ClientSettings()

    def release(self) -> None:
        """Break the cycle of references through its own methods: only a full garbage collection would free it."""
        self._frame_dispatch_table.clear()


class _ClientSettings(Settings):
    """h2 keeps a queue of 760 bytes for each setting. A server needs none: it acknowledges each frame at once."""

    def __init__(self) -> None:
        self._client = True
        self._values = dict(_DEFAULTS)
        self._received: dict[int, int] = {}

    def __getitem__(self, key: int) -> int:
        return self._values[key]

    def __setitem__(self, key: int, value: int) -> None:
        """h2 has validated the value. Unknown settings are ignored (RFC 9113, 6.5.2)."""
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
