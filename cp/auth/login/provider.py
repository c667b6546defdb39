"""The client of an OpenID Connect provider, for the device flow (RFC 8628).

The control plane is the provider's client, not the command: the client's secret and the provider's tokens never
leave it. It keeps nothing about a login in progress, so each step may reach another replica.

If the command were the client, each user would need that secret, and a stolen ID token could be exchanged again after a
logout. The API does not accept the provider's tokens, because they cannot be revoked here, and each request would
depend on the provider. There is no refresh token: on a user's disk, it would be the lasting secret that logins are
meant to replace.

The flow uses no library: it is two form requests, which must be cancellable, and limited in time and size.
"""

import base64
import ssl
import time
from collections.abc import Mapping
from enum import Enum, auto
from functools import cached_property
from typing import Any
from urllib.parse import quote_plus

import msgspec

from cp.auth.login.identity import LoginRefused, is_complete, mapped_user, verified_claims
from cp.auth.users import User
from cp.net.fetch import FetchError, fetch_json, open_session, outbound_proxy
from cp.runtime.settings.api_server import Oidc
from raftmesh_api.transport.tls import verifying_context
from raftmesh_api.transport.urls import is_confidential

DEVICE_GRANT = "urn:ietf:params:oauth:grant-type:device_code"
TIMEOUT_S = 10.0
RESPONSE_BYTES_MAX = 1 << 20
DISCOVERY_KEPT_S = 300.0
_DECLINED = "the login was declined at the identity provider"
_UNKNOWN_CODE = "the code is unknown or was used; run `raftmesh login` again"
_REFUSALS = {
    "access_denied": _DECLINED,
    "expired_token": "the code has expired; run `raftmesh login` again",
    "invalid_grant": _UNKNOWN_CODE,
    # Microsoft Entra has its own names.
    "authorization_declined": _DECLINED,
    "bad_verification_code": _UNKNOWN_CODE,
}
# The errors with which providers reject a client's credentials, or the way in which they were sent.
_CLIENT_ERRORS = ("invalid_client", "unauthorized_client", "invalid_request", "status 401")


class _ClientAuth(Enum):
    """The ways to send the client's secret, in the order in which they are tried.

    Discovery lists the provider's methods, but not the one that is registered for this client.
    """

    # This comes first, because Dex ignores a Basic header, and fails only after the user has logged in.
    POST = auto()
    # Okta takes a client ID in the form for a second credential.
    BASIC = auto()
    # Ory Hydra requires the client ID in the form.
    BASIC_WITH_ID = auto()


class ProviderFailed(Exception):
    """The provider cannot be reached, or its response cannot be used."""


class Pending(Exception):
    """The user has not yet approved a device-flow login at the provider, so the client should poll again.

    Attributes:
        slow_down: Whether the provider asks for a longer polling interval.
    """

    def __init__(self, slow_down: bool) -> None:
        self.slow_down = slow_down


class _Endpoints(msgspec.Struct, frozen=True):
    issuer: str
    device_authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str
    userinfo_endpoint: str = ""
    token_endpoint_auth_methods_supported: tuple[str, ...] | None = None


class _Tokens(msgspec.Struct, frozen=True):
    id_token: str
    access_token: str = ""


class DeviceAuthorization(msgspec.Struct, frozen=True):
    """The provider's response to the start of a device-flow login (RFC 8628, 3.2). Durations are in seconds."""

    device_code: str
    user_code: str
    verification_uri: str
    expires_in: int
    verification_uri_complete: str = ""
    interval: int = 5


class Provider:
    """A client for the configured OIDC provider. It connects only for logins, so a replica can start without it."""

    def __init__(self, settings: Oidc) -> None:
        self._settings = settings
        self._discovered: tuple[_Endpoints, float] | None = None
        self._accepted_auth: _ClientAuth | None = None

    async def begin(self) -> DeviceAuthorization:
        """Start a device-flow login, and return the code and URL to show to the user. Raises ProviderFailed."""
        url = (await self._endpoints()).device_authorization_endpoint
        scopes = dict.fromkeys(("openid", *self._settings.scopes))
        body = await self._post(url, {"scope": " ".join(scopes)})
        if "verification_url" in body:  # the name in drafts of the RFC
            body.setdefault("verification_uri", body["verification_url"])
        try:
            return _convert(url, body, DeviceAuthorization)
        except ProviderFailed as error:
            raise ProviderFailed(
                f"{error}; check clientId, clientSecret and scopes in apiServer.authn.oidc, and that the "
                "provider lets this client use the device flow without PKCE"
            ) from None

    async def finish(self, device_code: str) -> User:
        """Poll the provider once for the result of a device-flow login, and return the authenticated API user.

        Raises:
            Pending: The user has not approved the login yet.
            LoginRefused: The login was declined or has expired, or the user is not allowed.
            ProviderFailed: The provider is unreachable, or its response is unusable.
        """
        endpoints = await self._endpoints()
        settings = self._settings
        body = await self._post(
            endpoints.token_endpoint, {"grant_type": DEVICE_GRANT, "device_code": device_code}
        )
        error = str(body.get("error", ""))
        if error in ("authorization_pending", "slow_down"):
            raise Pending(error == "slow_down")
        if error in _REFUSALS:
            raise LoginRefused(_REFUSALS[error])
        tokens = _convert(endpoints.token_endpoint, body, _Tokens)
        # Logins are rare, so the keys are fetched for each: one that the provider has withdrawn is never used.
        claims = verified_claims(settings, tokens.id_token, await self._get(endpoints.jwks_uri), time.time())
        if endpoints.userinfo_endpoint and not is_complete(settings, claims):
            info = await self._get(endpoints.userinfo_endpoint, f"Bearer {tokens.access_token}")
            claims = _with_user_info(claims, info)
        return mapped_user(settings, claims)

    async def _endpoints(self) -> _Endpoints:
        if self._discovered is None or time.monotonic() > self._discovered[1]:
            url = self._settings.issuer.rstrip("/") + "/.well-known/openid-configuration"
            endpoints = _convert(url, await self._get(url), _Endpoints)
            if endpoints.issuer != self._settings.issuer:
                raise ProviderFailed(
                    f"apiServer.authn.oidc.issuer: the provider reports its issuer as {endpoints.issuer[:200]!r}"
                )
            self._discovered = endpoints, time.monotonic() + DISCOVERY_KEPT_S
        return self._discovered[0]

    async def _get(self, url: str, authorization: str = "") -> dict[str, Any]:
        return _convert(url, await self._request(url, None, authorization), dict[str, Any])

    async def _post(self, url: str, form: Mapping[str, str]) -> dict[str, Any]:
        """POST a form as the client, with one method of authentication after another until one is accepted."""
        if not self._settings.client_secret:
            return await self._request(url, {"client_id": self._settings.client_id, **form}, "")
        methods = list(_ClientAuth)
        if "client_secret_post" not in (
            (await self._endpoints()).token_endpoint_auth_methods_supported or ()
        ):
            methods.remove(_ClientAuth.POST)
        methods.sort(key=lambda method: method is not self._accepted_auth)
        rejections = []
        for method in methods:
            body = await self._post_with(method, url, form)
            if "error" not in body:
                self._accepted_auth = method
            if body.get("error") not in _CLIENT_ERRORS:
                return body
            rejections.append(body)
        return rejections[0]

    async def _post_with(self, method: _ClientAuth, url: str, form: Mapping[str, str]) -> dict[str, Any]:
        client, secret = self._settings.client_id, self._settings.client_secret
        if method is _ClientAuth.POST:
            return await self._request(url, {"client_id": client, "client_secret": secret, **form}, "")
        if method is _ClientAuth.BASIC_WITH_ID:
            form = {"client_id": client, **form}
        basic = base64.b64encode(f"{quote_plus(client)}:{quote_plus(secret)}".encode()).decode()
        return await self._request(url, form, f"Basic {basic}")

    async def _request(self, url: str, form: Mapping[str, str] | None, authorization: str) -> dict[str, Any]:
        """Send a GET, or a POST of `form`, to the OIDC provider, and return the JSON object of its response.

        If the status is not 200, the object has the key `error`.

        Raises:
            ProviderFailed: The URL is insecure, or no usable response arrived.
        """
        if not is_confidential(url):
            raise ProviderFailed(f"{url[:200]}: the provider's endpoints must use https")
        headers = {"Accept": "application/json"} | ({"Authorization": authorization} if authorization else {})
        try:
            async with open_session(timeout_s=TIMEOUT_S, tls=self._tls) as session:
                status, body = await fetch_json(
                    session,
                    url,
                    dict[str, Any],
                    bytes_max=RESPONSE_BYTES_MAX,
                    data=form,
                    headers=headers,
                    proxy=outbound_proxy(url),
                )
        except FetchError as error:
            raise ProviderFailed(str(error)) from error
        return body if status == 200 else {"error": f"status {status}"} | body

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        try:
            return verifying_context(ca_file=self._settings.ca_cert_file or None)
        except OSError as error:
            raise ProviderFailed(
                f"apiServer.authn.oidc.caCertFile: must hold PEM certificates: {error}"
            ) from error


def _with_user_info(claims: dict[str, Any], info: dict[str, Any]) -> dict[str, Any]:
    """Fill in the claims that an ID token lacks from a UserInfo response. Raises LoginRefused if the users differ."""
    if info.get("sub") != claims["sub"]:
        raise LoginRefused("the provider's user info and its ID token refer to different users")
    if "email" in claims and claims["email"] != info.get("email"):
        # The verification of one address must not count for another.
        info.pop("email_verified", None)
    return info | claims


def _convert[T](url: str, body: Mapping[str, Any], form: type[T]) -> T:
    """Convert an OIDC provider's JSON response to the type `form`.

    Raises:
        ProviderFailed: The response is malformed or an error. The message quotes only the error code, because the
            description may repeat secrets from the request.
    """
    if "error" in body:
        raise ProviderFailed(f"{url}: the provider rejected the request: {str(body['error'])[:80]!r}")
    try:
        return msgspec.convert(body, form, strict=False)
    except msgspec.ValidationError as error:
        raise ProviderFailed(f"{url}: invalid device flow response: {error}") from None
