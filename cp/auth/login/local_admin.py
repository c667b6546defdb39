"""What a replica derives from its local token: the token file, the codes of sign-in links, and browser sessions.

Codes and sessions are encrypted with a key that is derived from the token. So all workers of the replica accept them,
without the log and without a signing key, and they end when the replica restarts (ADR 60).
"""

from __future__ import annotations

import base64
import hmac
import logging
import os
import tempfile
from pathlib import Path

import msgspec
from cryptography.fernet import Fernet, InvalidToken

from raftmesh.api.transport.local_token import FILE_NAME, PREFIX, new_token
from raftstore.private_files import write_private

log = logging.getLogger(__name__)

SESSION_PREFIX = "raftmesh-session-"
SESSION_S = 12 * 3600
_USED = "used-links"


class InvalidLink(Exception):
    """A sign-in link cannot be used; the message says why."""


class _Link(msgspec.Struct, array_like=True):
    """token: of the link's user; "" for the local administrator. id: "" if the link can be used repeatedly."""

    token: str
    expires_s: int
    id: str


class LocalAdmin:
    """The local token of one replica. All times are seconds since the epoch."""

    def __init__(self, data_dir: str = "", token: str = "") -> None:
        """data_dir: "" if the worker has none; then no file is written. token: the same for all workers."""
        self.token = token or new_token()
        self.path: Path | None = None
        self._data_dir = data_dir
        self._links, self._sessions = (
            Fernet(base64.urlsafe_b64encode(hmac.digest(self.token.encode(), purpose, "sha256")))
            for purpose in (b"links", b"sessions")
        )

    def publish(self) -> None:
        """Write the token file. Call this only while the replica holds the lock of its data directory."""
        if not self._data_dir:
            return
        try:
            self.path = write_token(Path(self._data_dir), self.token)
        except OSError as error:  # a full disk must not lock the administrator out
            log.warning("cannot write the local token to %s: %s", self._data_dir, error.strerror)
            try:
                self.path = write_token(Path(tempfile.mkdtemp(prefix="raftmesh-")), self.token)
            except OSError as second:
                log.error("commands on this machine need a user token: no temporary directory: %s", second)
                return
        log.info("the local token is in %s", self.path)

    def refusal(self, token: str, now_s: float, *, is_same_machine: bool) -> str:
        """Return why a token for which `is_local` holds is not valid; "" if it is the administrator's."""
        if token.startswith(SESSION_PREFIX):
            expires = _decrypted(self._sessions, token.removeprefix(SESSION_PREFIX))
            is_valid = expires is not None and now_s < int(expires)
            return "" if is_valid else "the session has ended; run `raftmesh gui` to sign in again"
        if not is_same_machine:
            return "a local token is valid only on the machine of its replica; use a user token"
        if not (token.isascii() and hmac.compare_digest(token, self.token)):
            return "this is not the local token of this replica, which changes at each start; read the file again"
        return ""

    def new_code(self, token: str, expires_s: int, *, is_reusable: bool) -> str:
        """Return the code of a link that signs a browser in with a user token, or with "" as the administrator."""
        link = _Link(token, expires_s, "" if is_reusable else os.urandom(16).hex())
        return self._links.encrypt(msgspec.json.encode(link)).decode().rstrip("=")  # terminals cut that off

    def redeem(self, code: str, now_s: float) -> str:
        """Return the token for the browser that presents a code. Raises InvalidLink, and OSError (of the disk)."""
        content = _decrypted(self._links, code)
        if content is None:
            raise InvalidLink("the link was not issued by this replica, or the replica was restarted")
        link = msgspec.json.decode(content, type=_Link)
        if now_s >= link.expires_s:
            raise InvalidLink("the link has expired")
        if link.id:
            self._use(link, now_s)
        return link.token or SESSION_PREFIX + self._sessions.encrypt(b"%d" % (now_s + SESSION_S)).decode()

    def _use(self, link: _Link, now_s: float) -> None:
        """Note the use in an empty file, which only one worker can create."""
        if self.path is None:
            raise OSError("this replica has no directory for its local token")
        directory = self.path.with_name(_USED)
        directory.mkdir(mode=0o700, exist_ok=True)
        try:
            (directory / f"{link.expires_s}-{link.id}").touch(mode=0o600, exist_ok=False)
        except FileExistsError:
            raise InvalidLink("the link was already used") from None
        for entry in directory.iterdir():
            expires = entry.name.partition("-")[0]
            if expires.isdecimal() and int(expires) + SESSION_S < now_s:  # late, since clocks can go back
                entry.unlink(missing_ok=True)


def write_token(directory: Path, token: str) -> Path:
    """Replace the token file. Returns its absolute path. Raises OSError."""
    path = directory.absolute() / FILE_NAME
    write_private(path, token.encode(), durable=False)  # the next start writes another
    return path


def is_local(token: str) -> bool:
    """Return whether a bearer token has the form of a local token or of a session."""
    return token.startswith((PREFIX, SESSION_PREFIX))


def _decrypted(key: Fernet, text: str) -> bytes | None:
    try:
        return key.decrypt(text + "=" * (-len(text) % 4))
    except (InvalidToken, ValueError):
        return None
