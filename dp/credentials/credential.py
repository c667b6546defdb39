"""Decides which token a proxy presents, and renews it.

The control plane says when a renewal is due, so the runner does not need the right time of day.
"""

import asyncio
import contextlib
import hashlib
import logging
import os
import random
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Final

from dp.control_plane import PATIENCE_S, enroll
from dp.credentials.issuer import load_issuer, save_issuer
from dp.credentials.renewal import Outcome, TokenResponse, request_renewal
from dp.credentials.state import State, StateFile
from dp.errors import BadInput, RunnerError, Unwritable
from dp.options import Options, token_in_file
from dp.ticks import next_tick
from dp.workdir import write_token
from mesh.proxies.types import SIDECAR
from mesh.tasks.backoff import Backoff
from raftmesh_api.transport.join_token import credential_of, unverified_claims

log = logging.getLogger("raftmesh.dp")

CHECK_S: Final = 1.0
PAUSE_S_MIN: Final = 0.25
# The longest pauses after a failure; shorter ones for a token with a short life.
RETRY_S_MAX: Final = 30.0
UNSUPPORTED_S_MAX: Final = 600.0
ATTEMPTS_PER_LIFE: Final = 10
# Machines that were set up together renew up to this share of the wait later.
JITTER: Final = 0.05
# How a control plane says why it refuses a token (cp/auth/tokens.py).
EXPIRED: Final = "the token has expired"


class Credential:
    """Obtains, renews and persists one proxy's token.

    Args:
        renew: Requests a renewal; see `request_renewal`.
        clock: Returns Unix seconds.

    Attributes:
        write_error: Why the token could not be written for Envoy or for the next runner; "" if it was.
    """

    def __init__(
        self,
        options: Options,
        file: StateFile,
        renew: Callable[[str], Awaitable[TokenResponse]] | None = None,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._options, self._file, self._clock = options, file, clock
        self._renew = renew or partial(request_renewal, options)
        self._state = self._kept = State()  # in use; in the state file
        self.write_error = ""
        self._has_renewed = False
        self._is_due = False
        self._life_s = 0.0  # as far as it is known
        self._backoff = Backoff(PAUSE_S_MIN, RETRY_S_MAX)
        self._reported: Outcome | None = None
        self._unusable = self._join_error = ""

    @property
    def storage_problem(self) -> str:
        """Why Envoy or the next runner may lack the current token; "" if they will have it."""
        directory = self._file.ephemeral_dir
        if self.write_error or directory is None:
            return self.write_error
        # A container that enrolls at each start and ends before its first renewal needs no volume.
        is_renewed = self._has_renewed if self._options.enrolls else self._state is self._kept
        if not is_renewed:
            return ""
        return (
            "token: "
            f"the renewed token will not survive a reboot or a new container, because it is kept only in {directory}"
        )

    @property
    def remedy(self) -> str:
        """What to do about a refused token."""
        options = self._options
        if options.in_pod:
            return "check the pod's service account, or recreate the pod"
        if options.join_token_file:
            return f"replace {options.join_token_file} with a new token from `raftmesh generate join-token`"
        if options.enrolls:
            return "restart the proxy with --join-token and a new token from `raftmesh generate join-token`"
        if options.issuer_file:
            return "restart the proxy, which then asks the API for a new token"
        kind = "dataplane" if options.proxy_type == SIDECAR else "zone"
        if options.token_file:
            return (
                f"replace {options.token_file} with a new token from `raftmesh generate {kind}-token`; a running "
                "proxy needs no restart"
            )
        return (
            f"restart the proxy with --dataplane-token-file and a token from `raftmesh generate {kind}-token`"
        )

    async def obtain(self) -> str:
        """Return the token to start with, preferring a saved renewal of the configured one. Raises RunnerError."""
        self._state = self._kept = self._file.load()
        if not self._options.enrolls:
            self._state = self._newest_of(self._options.token)
        elif not self._state.token:
            await self._enroll(self._options)
        elif response := await self._check_kept_token():
            if self._can_enroll_after(response):
                await self._enroll(self._options)
            elif response.outcome is Outcome.VALID and self._replacement():
                await self._follow_new_join_token()
        for label in self._ignored_labels():
            log.warning(
                "label %s: is ignored, because the proxy's token does not contain it; remove it, or restart with a "
                "token from `raftmesh generate join-token --service SERVICE --label %s`",
                label,
                label,
            )
        return self._state.token

    async def exchange(self) -> str:
        """Return the token that the given join token yields. Raises RunnerError.

        A runner must start with whichever token works. An installation must instead fail unless it gets all that it
        was asked for.
        """
        self._state = self._kept = self._file.load()
        join_token = self._replacement()
        # This comes first, so that the mistake costs no use of the join token.
        if labels := self._ignored_labels(join_token):
            raise BadInput(
                f"--label {labels[0]}: the token does not contain it; remove it, or pass a join token from "
                f"`raftmesh generate join-token --service SERVICE --label {labels[0]}`"
            )
        if not join_token:
            return await self.obtain()
        await self._enroll(self._options)
        return self._state.token

    def _ignored_labels(self, join_token: str = "") -> list[str]:
        """Return, as KEY=VALUE, the labels that an enrolled proxy's token lacks (cp/auth/proxy_binding.py).

        Args:
            join_token: Look at the token that this one would yield, instead of the current one.
        """
        claims = unverified_claims(self._state.token) if self._options.enrolls else {}
        if join_token:
            claims = unverified_claims(join_token).get("Join", {}).get("claims", {})
        labels = (self._options.resource or {}).get("labels")
        if claims.get("Binding") != "claims" or not isinstance(labels, dict):
            return []
        allowed = claims.get("Tags") or {}
        lacking = [f"{key}={value}" for key, value in labels.items() if value not in allowed.get(key, ())]
        # Reserved labels have rules of their own, and many need no token.
        return [label for label in lacking if not label.startswith(("kuma.io/", "raftmesh.io/"))]

    async def _check_kept_token(self) -> TokenResponse | None:
        """Validate the saved token with a renewal request, if a join token is available.

        A proxy with a cache waits at most PATIENCE_S.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE_S if self._options.cache_dir else None):
                return await self._renew(self._state.token) if self._given() else None
        return None

    async def _follow_new_join_token(self) -> None:
        """Keep the addresses of a newer join token, and use it if the Dataplane has changed or lost a label."""
        options = self._options
        issuer = load_issuer(options.issuer_file) if options.issuer_file else None
        try:
            if issuer is not None and (issuer.dataplane != options.resource or self._ignored_labels()):
                await self._enroll(options)
            else:
                save_issuer(options)
        except RunnerError as error:
            # The kept token may well allow the change.
            log.warning("%s; continuing with the proxy's own token", error)

    def _can_enroll_after(self, response: TokenResponse) -> bool:
        """Return whether enrolling again may resolve a rejection.

        A new join token may resolve any; the one that was already used, only an expiry.
        """
        if response.outcome is not Outcome.REFUSED or not self._options.enrolls:
            return False
        return bool(self._given() if EXPIRED in response.text else self._replacement())

    async def start(self) -> None:
        """Obtain the token, and write it for Envoy. Raises RunnerError."""
        write_token(self._options.current_token_path, await self.obtain())

    def renew_soon(self) -> None:
        """Have `run` ask for a renewal within a second."""
        self._is_due = True

    async def run(self) -> None:
        """Renew the token and follow its file, until cancelled."""
        # Envoy starts first, unless the token may have aged while no runner was there.
        wait_s = 0.0 if self._state is self._kept else CHECK_S
        while True:
            try:
                await self._wait(wait_s)
                is_renewable = self._state.token and not self._options.in_pod  # there, the kubelet renews it
                wait_s = await self._attempt() if is_renewable else UNSUPPORTED_S_MAX
            except Exception:
                log.exception("token: internal error while renewing it; retrying")
                await asyncio.sleep(wait_s := self._backoff.failed())

    # --- the given file ---------------------------------------------------------------------------

    async def _wait(self, wait_s: float) -> None:
        """Return when the time has passed by either clock (a suspended machine), or the token file is replaced."""
        elapsed = asyncio.get_running_loop().time
        end_s, wall_end_s = elapsed() + wait_s, self._clock() + wait_s
        while (left_s := min(end_s - elapsed(), wall_end_s - self._clock())) > 0:
            await (next_tick(CHECK_S) if left_s > CHECK_S else asyncio.sleep(max(left_s, 0.001)))
            if self.write_error:
                self._use(self._state)
            if self._options.token_file and (token := self._replacement()):
                log.info("token: %s was replaced; Envoy's next stream uses it", self._options.token_file)
                self._life_s, self._reported = 0.0, None
                self._use(self._newest_of(token))
                return
            if self._is_due:
                self._is_due = False
                return

    def _newest_of(self, given: str) -> State:
        """Return the saved state if its token was renewed from the given token; otherwise a state with the latter."""
        return self._kept if self._kept.source == _digest(given) else State(_digest(given), given)

    def _replacement(self) -> str:
        """Return the configured token or join token if it is not the origin of the current token; otherwise ""."""
        token = self._given()
        return "" if _digest(token) == self._state.source else token

    def _given(self) -> str:
        """The token or join token in the given file; "" if it has none."""
        options = self._options
        if options.join_token or (options.enrolls and not options.join_token_file):
            return options.join_token or ""
        try:
            token = token_in_file(options.token_file or options.join_token_file, "token:")
        except BadInput as error:
            # A join token is best deleted after its use. A pipe can be read only once.
            if os.path.isfile(options.token_file) and self._unusable != str(error):
                log.warning("%s; the last token stays in use", error)
            self._unusable = str(error)
            return ""
        self._unusable = ""
        return token

    async def _enroll(self, options: Options) -> None:
        """Exchange the join token. The secret is saved first: a lost response costs no use. Raises RunnerError."""
        if not options.join_token and not options.join_token_file:
            raise BadInput(f"token: the state directory no longer has this proxy's token; {self.remedy}")
        join_token = options.join_token or token_in_file(
            options.join_token_file, "--join-token-file", may_be_pipe=True
        )
        if not self._state.secret:
            self._state = replace(self._state, secret=os.urandom(32).hex())
        self._save()
        token = await enroll(
            options,
            credential_of(join_token),
            secret=self._state.secret,
            own_token=options.token or self._state.token,
            clock=time.monotonic,
        )
        save_issuer(options)
        self._state = State(_digest(join_token), token, self._state.secret)
        self._save()
        log.info("token: %r has joined mesh %r, and has a token of its own", options.name, options.mesh)

    def _save(self) -> None:
        """Persist the state for the next runner. Raises Unwritable.

        A token that the user supplied is not saved: if it was a mistake, the former token file can be put back.
        """
        if self._state.source == _digest(self._state.token):
            return
        self._kept = self._state
        try:
            self._file.save(self._state)
        except OSError as error:
            raise Unwritable(
                f"token: {error.filename} cannot be written: {error.strerror}; free up space, or set --state-dir"
            ) from None

    def _use(self, state: State) -> None:
        """Write a new token for Envoy and for the next runner. After a failure, `_wait` tries again."""
        self._state, errors = state, []
        for write in (
            partial(write_token, self._options.current_token_path, state.token),
            self._save,
        ):
            try:
                write()
            except Unwritable as error:
                errors.append(error)
        if errors and not self.write_error:
            log.error("%s", errors[0])
        self.write_error = str(errors[0]) if errors else ""

    # --- renewal ----------------------------------------------------------------------------------

    async def _attempt(self) -> float:
        """Make one renewal request, and return the seconds until the next attempt."""
        response = await self._renew(self._state.token)
        self._report(response)
        if response.outcome is Outcome.VALID:
            if response.text != self._state.token:
                self._use(replace(self._state, token=response.text))
                self._has_renewed = True
                log.info("token: renewed; valid for %.0f s", response.expires_in_s)
            self._life_s = 2 * (response.expires_in_s - response.renew_in_s)
            self._backoff.succeeded()
            return max(PAUSE_S_MIN, response.renew_in_s * (1 + JITTER * random.random()))
        if self._can_enroll_after(response):
            return await self._enroll_again()
        is_lasting = response.outcome in (Outcome.IMPOSSIBLE, Outcome.UNSUPPORTED)
        pause_s = UNSUPPORTED_S_MAX if is_lasting else self._backoff.failed()
        if self._life_s and response.outcome is not Outcome.REFUSED:
            return min(pause_s, max(PAUSE_S_MIN, self._life_s / ATTEMPTS_PER_LIFE))
        return (
            min(pause_s, self._options.backoff_max_s) if response.outcome is Outcome.UNREACHABLE else pause_s
        )

    async def _enroll_again(self) -> float:
        try:
            await self._enroll(replace(self._options, bootstrap_timeout_s=0.0, refusals_s=0.0))
        except RunnerError as error:
            if self._join_error != str(error):
                log.error("%s", error)
            self._join_error = str(error)
            return self._backoff.failed()
        self._join_error = ""
        self._use(self._state)
        return PAUSE_S_MIN

    def _report(self, response: TokenResponse) -> None:
        """Log each kind of renewal failure once. An outage is not logged if renewal is already failing."""
        outcome, before = response.outcome, self._reported
        if outcome is before or (outcome is Outcome.UNREACHABLE and before not in (None, Outcome.VALID)):
            return
        self._reported = outcome
        if outcome is Outcome.REFUSED:
            log.error(
                "token: cannot be renewed, and Envoy's next stream will be refused: %s. To fix this, %s",
                response.text,
                self.remedy,
            )
        elif outcome is Outcome.UNREACHABLE:
            log.warning(
                "token: no control plane responded to the renewal request; retrying: %s", response.text
            )
        elif outcome is not Outcome.VALID:
            log.warning("token: will not be renewed: %s. Before it expires, %s", response.text, self.remedy)


def _digest(token: str) -> str:
    return hashlib.sha256(token.encode(errors="replace")).hexdigest()
