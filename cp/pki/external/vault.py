"""A client of Vault's HTTP API, and its PKI engine as a CA (https://developer.hashicorp.com/vault/api-docs).

Files with credentials are read when they are used, so an agent can replace them. Redirects are not followed: the token
is only sent to the address in the settings.

Each call must be cancellable, and limited in total time and size. The blocking calls of the library hvac are not.
"""

import asyncio
import contextlib
import fcntl
import functools
import hashlib
import math
import os
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any, ClassVar

import aiohttp
import msgspec
from msgspec import Struct

from cp.net.fetch import FetchError, Redirected, fetch_json, open_session, outbound_proxy
from cp.pki.certificates.x509 import new_key
from cp.pki.external.chains import signing_request
from cp.pki.external.interface import RESPONSE_BYTES_MAX, ExternalError
from cp.runtime.settings.schema import VaultPki, VaultServer
from mesh.naming import service_id
from mesh.redaction import HIDDEN
from raftmesh_api.transport.tls import verifying_context
from raftmesh_api.transport.user_files import read_token

TIMEOUT_S = 300.0  # a last resort: callers have shorter limits
PROBE_LIFETIME_S = 60
# By default, five failed logins lock a role for all replicas, and Vault forgets failures after 15 minutes without one.
REJECTED_PAUSE_S = 16 * 60
# Logins during a lockout do not prolong it, and an administrator can end it at any time.
DENIED_PAUSE_S = 60
# A valid token that lacks a right is replaced at this age, because only a new one gets the role's current policies.
DENIED_TOKEN_KEPT_S = 300
# The pauses between attempts while a performance standby responds with 412, because it lags behind the active node.
STANDBY_PAUSES_S = (0.25, 0.5, 1.0)
# A thread that waits for a file lock could not be cancelled, so the lock is polled.
LOCK_PAUSE_S = 0.02


class _Denied(ExternalError):
    """Status 403: the token has expired, or lacks a right."""


class _Rejected(ExternalError):
    """Status 400: the request does not fit the role, or the credentials of a login are wrong."""


class _Lagging(ExternalError):
    """Status 412: a performance standby does not know the token yet."""


class _Auth(Struct):
    client_token: str
    lease_duration: int = 0


class _Response(Struct):
    data: Any = None
    auth: _Auth | None = None
    errors: tuple[str, ...] = ()


class _Refusal(Struct, frozen=True):
    """A refused login. `at_s` is in Unix seconds, because other processes read it, also after a reboot."""

    secret_id_hash: str = ""
    message: str = ""
    at_s: float = 0.0
    pause_s: float = 0.0


@dataclass
class _Login:
    """The token of an AppRole login, or the last refusal of one. Times are those of the monotonic clock."""

    name: str
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    token: str = field(default="", repr=False)
    issued_s: float = -math.inf
    renew_s: float = -math.inf
    expires_s: float = -math.inf
    refusal: _Refusal = field(default_factory=_Refusal)
    directory: ClassVar[Path | None] = None

    def extend(self, auth: _Auth, now_s: float) -> None:
        """Record the token's new lease."""
        lease_s = auth.lease_duration or math.inf
        self.renew_s = now_s + lease_s / 2
        self.expires_s = now_s + lease_s

    @contextlib.asynccontextmanager
    async def taking_turn(self) -> AsyncIterator[None]:
        """Exclude the logins of the replica's other workers, and share `refusal` with them, unless the disk fails."""
        with contextlib.ExitStack() as stack:
            if self.directory is not None:
                with contextlib.suppress(OSError):
                    path = self.directory / f"vault-login-{self.name}"
                    file = stack.enter_context(open(os.open(path, os.O_RDWR | os.O_CREAT, 0o600), "r+b", 0))
                    while not _try_lock(file):
                        await asyncio.sleep(LOCK_PAUSE_S)
                    with contextlib.suppress(msgspec.DecodeError):  # empty at first
                        self.refusal = msgspec.json.decode(file.read(), type=_Refusal)
                    stack.callback(self._save_refusal, file)
            yield

    def _save_refusal(self, file: IO[bytes]) -> None:
        with contextlib.suppress(OSError):
            file.seek(0)
            file.write(msgspec.json.encode(self.refusal))
            file.truncate()


def _try_lock(file: IO[bytes]) -> bool:
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def share_refusals(directory: Path) -> None:
    """Keep this process's refused logins in a directory, so that all who use it fail only once together."""
    _Login.directory = directory


def _hash(*texts: str) -> str:
    return hashlib.sha256(repr(texts).encode()).hexdigest()[:16]


@functools.cache
def _login_of(*credentials: str) -> _Login:
    """Return this process's login with these credentials. All clients share it, as Vault counts failures by role."""
    return _Login(_hash(*credentials))


class Vault:
    """A Vault client that authenticates with a token file or with AppRole. The caller sets the timeouts."""

    def __init__(self, settings: VaultServer) -> None:
        self._settings = settings
        self._session: aiohttp.ClientSession | None = None
        self._login = _login_of(
            settings.address,
            settings.namespace,
            settings.app_role_mount,
            settings.role_id,
            settings.secret_id_file,
        )

    async def call[T](self, path: str, body: dict[str, str] | None, shape: type[T]) -> T:
        """POST the body to /v1/`path`, or GET without one; returns the response's `data`. Raises ExternalError."""
        token = await self._current_token()
        try:
            response = await self._send(path, body, token)
        except _Denied as error:
            is_old = time.monotonic() >= self._login.issued_s + DENIED_TOKEN_KEPT_S
            is_replaceable = is_old or "invalid token" in str(error)
            if self._settings.token_file or not is_replaceable:
                raise
            response = await self._send(path, body, await self._current_token(denied=token))
        try:
            return msgspec.convert(response.data, shape)
        except msgspec.ValidationError as error:
            raise ExternalError(f"Vault: {path}: unexpected response: {error}") from None

    async def close(self) -> None:
        """Close the connections; the next call opens new ones."""
        session, self._session = self._session, None
        if session is not None:
            await session.close()

    async def _current_token(self, denied: str = "") -> str:
        settings = self._settings
        if settings.token_file:
            return await asyncio.to_thread(_credential, "tokenFile", settings.token_file)
        login = self._login
        async with login.lock:
            now_s = time.monotonic()
            if login.token == denied or now_s >= login.expires_s:
                async with login.taking_turn():
                    await self._log_in(now_s)
            elif now_s >= login.renew_s:
                await self._renew(now_s)
            return login.token

    async def _log_in(self, now_s: float) -> None:
        """Get a new token, unless Vault has recently refused the same secret ID. Raises ExternalError."""
        settings, login = self._settings, self._login
        secret_id = await asyncio.to_thread(_credential, "secretIdFile", settings.secret_id_file)
        last = login.refusal
        if _hash(secret_id) == last.secret_id_hash and abs(time.time() - last.at_s) < last.pause_s:
            raise ExternalError(last.message)
        credentials = {"role_id": settings.role_id, "secret_id": secret_id}
        try:
            response = await self._send(f"auth/{settings.app_role_mount}/login", credentials, "")
        except (_Rejected, _Denied) as error:
            pause_s, message = _explain_refusal(error)
            login.refusal = _Refusal(_hash(secret_id), message, at_s=time.time(), pause_s=pause_s)
            raise ExternalError(message) from None
        if response.auth is None:
            raise ExternalError("Vault: the login returned no token")
        login.token = response.auth.client_token
        login.issued_s = now_s
        login.extend(response.auth, now_s)

    async def _renew(self, now_s: float) -> None:
        """Try to renew the token. One that cannot be renewed is used until it expires."""
        login = self._login
        login.renew_s = (now_s + login.expires_s) / 2
        with contextlib.suppress(ExternalError):
            response = await self._send("auth/token/renew-self", {}, login.token)
            # In its last second, a token's lease is 0, which otherwise means that it never expires.
            if response.auth is not None and response.auth.lease_duration:
                login.extend(response.auth, now_s)

    async def _send(self, path: str, body: dict[str, str] | None, token: str) -> _Response:
        for pause_s in STANDBY_PAUSES_S:
            with contextlib.suppress(_Lagging):
                return await self._send_once(path, body, token)
            await asyncio.sleep(pause_s)
        return await self._send_once(path, body, token)

    async def _send_once(self, path: str, body: dict[str, str] | None, token: str) -> _Response:
        url = f"{self._settings.address.rstrip('/')}/v1/{path}"
        headers = {
            "X-Vault-Token": token,
            "X-Vault-Namespace": self._settings.namespace,
            "X-Vault-Request": "true",  # Vault Agent and Vault Proxy can require it
        }
        try:
            status, response = await fetch_json(
                self._open_session(),
                url,
                _Response,
                bytes_max=RESPONSE_BYTES_MAX,
                json=body,
                proxy=outbound_proxy(url),
                headers={name: value for name, value in headers.items() if value},
            )
        except Redirected as error:
            raise ExternalError(
                f"{error}; a standby redirects if it cannot forward requests to the active node: "
                "check Vault's cluster_addr, or set vault.address to the active node"
            ) from None
        except FetchError as error:
            raise ExternalError(str(error)) from None
        if status == 200:
            return response
        reason = "; ".join(response.errors)
        for secret in filter(None, (token, *map((body or {}).get, ("secret_id", "plaintext")))):
            reason = reason.replace(secret, HIDDEN)
        error_type = {400: _Rejected, 403: _Denied, 412: _Lagging}.get(status, ExternalError)
        raise error_type(f"{url}: status {status}: {reason}")

    def _open_session(self) -> aiohttp.ClientSession:
        if self._session is None:
            ca_file = self._settings.ca_file
            try:
                tls = verifying_context(ca_file=ca_file) if ca_file else None
            except OSError as error:
                raise ExternalError(f"vault.caFile: {ca_file}: {error.strerror or error}") from None
            self._session = open_session(timeout_s=TIMEOUT_S, tls=tls or True)
        return self._session


def _credential(setting: str, path: str) -> str:
    return read_token(path, f"vault.{setting}: {path}", ExternalError)


def _explain_refusal(error: _Rejected | _Denied) -> tuple[float, str]:
    """Return the seconds until a refused login may be repeated, and the message with its remedy."""
    if isinstance(error, _Rejected):
        return REJECTED_PAUSE_S, (
            f"{error}; check vault.roleId, and write a valid secret ID to vault.secretIdFile. To avoid a "
            f"lockout of the role, the same one is tried again only after {REJECTED_PAUSE_S // 60} minutes"
        )
    # Vault gives no reason for either.
    return DENIED_PAUSE_S, (
        f"{error}; either the role is locked out after failed logins, by default for 15 minutes (see "
        "`vault read sys/locked-users`), or vault.appRoleMount or vault.namespace is wrong"
    )


class _Chain(Struct):
    certificate: str


class _Signed(Struct):
    certificate: str
    issuing_ca: str
    ca_chain: tuple[str, ...] | None = None


class VaultCa:
    """An ExternalCa that signs with one role of Vault's PKI engine."""

    def __init__(self, settings: VaultPki) -> None:
        self._settings = settings
        self._vault = Vault(settings)

    async def chain(self, mesh: str) -> bytes:
        # A role can have another issuer than the default. A certificate shows which, and needs no further right.
        for key_type in ("ecdsa", "rsa"):
            request = signing_request(
                await asyncio.to_thread(new_key, key_type), [service_id(mesh, "chain-probe")]
            )
            with contextlib.suppress(_Rejected):
                return await self.sign(mesh, request, PROBE_LIFETIME_S)
        # The role allows only certain services.
        response = await self._vault.call(f"{self._settings.mount}/cert/ca_chain", None, _Chain)
        return response.certificate.encode()

    async def sign(self, mesh: str, request: bytes, lifetime_s: int) -> bytes:
        path = f"{self._settings.mount}/sign/{self._settings.role}"
        signed = await self._vault.call(path, {"csr": request.decode(), "ttl": f"{lifetime_s}s"}, _Signed)
        return "\n".join((signed.certificate, *(signed.ca_chain or (signed.issuing_ca,)))).encode()

    async def close(self) -> None:
        await self._vault.close()
