"""Ends the streams of proxies whose token is revoked or has lost its key; with `closeStreamsOnExpiry`, also expired.

The stream ends with the status that a new one would get, and the proxy is sent nothing more, in particular no new
certificate. cp/auth/token_watch.py decides when a token is checked again.
"""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from functools import partial

from cp.auth.token_watch import TokenWatch, WatchedToken
from cp.auth.tokens import Keys, of_proxies, token_in
from cp.proxies.lifecycle.node_identity import key_of
from xds.config_source import AdmittedHeaders, EndStream, NodeInfo, StreamRefused
from xds.protocol.effects import Effect
from xds.server.stream import Stream

# Checks the token of a proxy; raises StreamRefused. Called often, so it must not block.
type CheckToken = Callable[[NodeInfo, Mapping[str, str]], None]


class ProxyTokens:
    """Closes the xDS streams whose tokens become invalid. It implements xds.server.stream.Observer.

    It must be the last observer, because it may close a new stream.
    """

    def __init__(self, tokens: TokenWatch, check: CheckToken) -> None:
        self._tokens = tokens
        self._check = check
        self._open: dict[Stream, WatchedToken] = {}

    def watching(
        self, node: NodeInfo, headers: Mapping[str, str], end: EndStream
    ) -> AbstractContextManager[None]:
        """Watch the token of another stream of a proxy (xds.config_source.WatchToken)."""
        return self._tokens.watching(
            _keys_of(node), token_in(headers), partial(self._verify, node, headers, end), key_of(node)
        )

    def stream_opened(self, stream: Stream) -> None:
        """Watch the token, and check it at once: it may have been revoked while the proxy was being registered."""
        if stream.closed or stream.node is None:
            return
        check = partial(self._verify, stream.node, stream.headers, stream.end)
        self._open[stream] = self._tokens.add(
            _keys_of(stream.node), token_in(stream.headers), check, key_of(stream.node)
        )
        check()

    def stream_effect(self, stream: Stream, effect: Effect) -> None:
        return

    def stream_closed(self, stream: Stream) -> None:
        if watched := self._open.pop(stream, None):
            self._tokens.remove(watched)

    def _verify(self, node: NodeInfo, headers: Mapping[str, str], end: EndStream) -> None:
        try:
            self._check(node, AdmittedHeaders(headers))
        except StreamRefused as refused:
            end(refused.code, refused.detail)


def _keys_of(node: NodeInfo) -> Keys:
    """The signing keys of an admitted proxy's token."""
    return of_proxies(key_of(node).mesh)
