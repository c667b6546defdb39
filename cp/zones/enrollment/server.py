"""`POST /zone-enrollment` on Global's KDS port: exchange a join token for a zone token.

The use of the token, the zone's name and its meshes are written in one transaction. Errors are plain text: 401 for an
invalid join token, 409 with one conflict on each line, 422 for an invalid request, and 503 if it should be repeated.
"""

import asyncio
import hashlib
from dataclasses import dataclass
from typing import Any

import msgspec
from aiohttp import web

from cp.auth.issued.records import audit_token
from cp.auth.roles import Edit
from cp.auth.token_claims import InvalidToken
from cp.auth.tokens import ZONE, NoSigningKey, token_in
from cp.enrollment.join_tokens import CannotEnroll, claim_use
from cp.enrollment.zone_tokens import issue_zone_token, verify_zone_join
from cp.http_errors import Problem
from cp.net.request_body import read_json
from cp.runtime.audit import RefusalLog
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.write.operations import PutOp
from cp.write.plan import Plan
from cp.write.planner import plan
from cp.write.writer import Origin, ResourceWriter, run_check
from cp.zones.claims import why_name_is_taken
from cp.zones.enrollment.meshes import describe, review_offer
from cp.zones.enrollment.messages import BODY_BYTES_MAX, PATH, TITLE, Request, Response
from cp.zones.removal import is_being_removed
from kds.link_status import holder_of, permissions_of
from kds.takeover import CONFIRMED, takeover_of, zones_ahead
from mesh.documents.codec import to_document
from mesh.documents.federation import KINDS_TO_COPY
from mesh.errors import BadRequest, Invalid
from mesh.kinds.zone import Zone
from mesh.records import CLUSTER_ID, ENROLLED_ZONE, ISSUED_TOKEN, ZONE_HOLDER, ZONE_PERMISSIONS, ZONE_TAKEOVER
from mesh.records.links import Enrolled, Holder
from mesh.records.tokens import IssuedToken
from mesh.registry import Kind
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftstore.errors import StoreError
from raftstore.types import Txn
from xds.server.addresses import plain_address


class ZoneEnroller:
    """Handles the enrollment requests of one worker, one after the other."""

    def __init__(self, config: Config, live: LiveView, resources: ResourceWriter) -> None:
        self._config = config
        self._live = live
        self._resources = resources
        self._refusals = RefusalLog()
        self._writing = asyncio.Lock()

    def routes(self) -> list[web.RouteDef]:
        return [web.post(PATH, self._handle)]

    async def _handle(self, request: web.Request) -> web.Response:
        token = token_in(request.headers)
        address = plain_address(request.remote) if request.remote else ""

        def refuse(status: int, reason: str) -> web.Response:
            self._refusals.record(address, "enrollment of a zone", reason)
            return web.Response(status=status, text=reason)

        try:
            # Anybody can reach this port, so the body is only read for a valid token.
            claims = await self._live.recheck_if_rejected(
                lambda: verify_zone_join(self._live.view, token, "cp", self._live.clock.now()), InvalidToken
            )
            body = await read_json(request.clone(client_max_size=BODY_BYTES_MAX + 1), BODY_BYTES_MAX)
            applicant = _Applicant(
                token, claims, msgspec.convert(body, Request), address, self._live.clock.now()
            )
            async with self._writing:
                response = await self._enroll(applicant)
        except InvalidToken as error:
            return refuse(401, str(error))
        except (CannotEnroll, NoSigningKey) as error:
            return refuse(409, str(error))
        except (msgspec.ValidationError, Invalid, BadRequest) as error:
            return refuse(422, f"Global cannot read the zone's resources; upgrade it first: {error}")
        except Problem as problem:
            return refuse(503 if problem.status >= 500 else 409, _explain(problem))
        except StoreError as error:
            return web.Response(status=503, text=str(error))
        return web.Response(body=msgspec.json.encode(response), headers={"Cache-Control": "no-store"})

    async def _enroll(self, applicant: _Applicant) -> Response:
        if not self._config.multizone.global_.kds.auth.zone_token.enable_issuer:
            raise CannotEnroll("Global does not issue zone tokens (enableIssuer is false)")
        view = await self._live.confirmed()
        token, record = issue_zone_token(view, applicant.claims, applicant.zone, int(applicant.now_s))
        _, copies = await run_check(applicant.review, view)
        operations = [PutOp(to_document(copy)) for copy in copies]
        response = Response(CLUSTER_ID.get(view) or "", tuple(map(describe, copies)))
        origin = Origin(actor=f"mesh-system:zone/{applicant.zone}", cause=f"zone {applicant.zone} joins")
        step = applicant.request.step
        if step != "join":
            await run_check(lambda base: plan(base, operations, self._config, allowed=_authorize), view)
            if step == "reserve":
                await self._resources.write([], origin, _authorize, applicant.reserve)
            return response
        await self._resources.write(
            operations, origin, _authorize, lambda draft: applicant.admit(draft, copies, record)
        )
        audit_token("token-issued", record, credential=record.issued_with, address=applicant.address)
        return msgspec.structs.replace(response, token=token)


@dataclass(frozen=True, repr=False)
class _Applicant:
    """A cluster that asks to join, with its join token and that token's verified claims."""

    token: str
    claims: dict[str, Any]
    request: Request
    address: str
    now_s: float

    @property
    def zone(self) -> str:
        return str(self.claims["Zone"])

    @property
    def holder(self) -> Holder:
        return Holder(self.address, hashlib.sha256(self.request.cluster_key.encode()).hexdigest())

    def review(self, view: View) -> tuple[Txn | None, list[Resource]]:
        """Validate a join. Return the transaction that spends the token (`claim_use`), and the resources to copy.

        Raises:
            InvalidToken: The token has been revoked.
            CannotEnroll: With all conflicts, one on each line.
        """
        zone = self.zone
        verify_zone_join(view, self.token, "cp", self.now_s)
        # These errors are raised before any conflict, so that a stolen token reveals nothing about Global's meshes.
        if not permissions_of(view, zone).allows_address(self.address):
            raise CannotEnroll(
                f"zone {zone} may not connect from {self.address}; see `raftmesh zone allow {zone} --from` on Global"
            )
        use = claim_use(view, self.claims, 1, zone, self.request.cluster_key)
        # The token's first use has created the Zone. A removal before the join was complete had no token to revoke.
        if use is None and view.get("Zone", "", zone) is None:
            raise CannotEnroll(
                f"zone {zone} was removed after it used this join token; create another with `raftmesh zone join-token`"
            )
        review = review_offer(view, zone, self.request.offer)
        conflicts = review.conflicts
        if reason := why_name_is_taken(view, zone, self.holder):
            conflicts.insert(0, reason)
        if is_being_removed(view, zone):
            conflicts.append(f"Global is still removing the former zone {zone}; retry in a moment")
        if self.request.global_id not in ("", CLUSTER_ID.get(view)):
            conflicts.append("this cluster has joined another Global; run `raftmesh zone leave` first")
        if not _is_taken_over(view, zone) and (ahead := zones_ahead(view)):
            conflicts.append(
                f"Global was restored, and has not caught up with zone {ahead[0]}; wait for that, "
                f"or run `raftmesh confirm zone/{zone}/takeover` on Global"
            )
        if conflicts:
            raise CannotEnroll("\n".join(conflicts))
        return use, review.copies

    def reserve(self, draft: Plan) -> list[Resource]:
        """Add the writes that bind the join token and the name to this cluster. Returns the resources to copy."""
        view = draft.base
        zone_key = ResourceKey("Zone", "", self.zone)
        use, copies = self.review(view)
        if use is not None:
            draft.writes += use.writes
            for precondition in use.preconditions:
                draft.require(precondition)
        for key in (
            zone_key,
            ZONE_HOLDER.key(self.zone),
            ZONE_PERMISSIONS.key(self.zone),
            *ZONE.revocation_lists,
        ):
            draft.depend_on(key)
        # A mesh that is equal now must not be replaced by another zone that joins at the same time.
        for mesh in view.list("Mesh"):
            draft.depend_on(mesh.key)
        if view.get(*zone_key) is None:
            draft.put(Resource(*zone_key, spec=Zone(enabled=True)))
        if holder_of(view, self.zone).key_hash != self.holder.key_hash:
            draft.put(ZONE_HOLDER.resource(self.holder, self.zone))
        return copies

    def admit(self, draft: Plan, copies: list[Resource], record: IssuedToken) -> None:
        """Complete the transaction that writes `copies`, so that Global serves the zone afterwards."""
        # The writer plans again after a conflict, when one of these meshes may belong to somebody else.
        if [copy.key for copy in self.reserve(draft)] != [copy.key for copy in copies]:
            raise Problem(503, TITLE, "Global's meshes have changed meanwhile")
        earlier = ENROLLED_ZONE.get(draft.base, self.zone) or Enrolled()
        enrolled = Enrolled(
            trust_domains=tuple(sorted(self.request.offer.trust_domains)),
            token_ids=tuple(sorted({*earlier.token_ids, record.id})),
        )
        draft.depend_on(ENROLLED_ZONE.key(self.zone))
        draft.put(ENROLLED_ZONE.resource(enrolled, self.zone))
        if not _is_taken_over(draft.base, self.zone):
            draft.put(ZONE_TAKEOVER.resource(CONFIRMED, self.zone))
        if ISSUED_TOKEN.stored(draft.base, record.id) is None:
            draft.put(ISSUED_TOKEN.resource(record, record.id))


def _is_taken_over(view: View, zone: str) -> bool:
    takeover = takeover_of(view, zone)
    return takeover is not None and takeover.state == "confirmed"


def _authorize(kind: Kind, key: ResourceKey, edit: Edit | None = None) -> None:
    """Confine the zone like the owner of a mesh: its resources cannot use the files or credentials of replicas."""
    if kind.name not in KINDS_TO_COPY:
        raise Problem(403, TITLE, "an administrator must apply it on Global first")


def _explain(problem: Problem) -> str:
    operation = problem.extra.get("operation")
    subject = f"{operation['type']} {operation['name']}" if operation else "the zone's resources"
    reasons = [f"{error.field}: {error.reason}" for error in problem.invalid] or [problem.detail]
    return "\n".join(f"Global cannot store {subject}: {reason}" for reason in reasons)
