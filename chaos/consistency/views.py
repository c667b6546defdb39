"""Verify that each replica serves what its store contains; replicas compare this themselves on request."""

import asyncio
from collections.abc import Mapping

from chaos.consistency.history import Stalled
from chaos.guarantees import Convergent, Violation
from chaos.harness.api_client import FAILURES, ApiClient

CHECK_S = 60.0
RETRY_S = 0.2


async def wrong_views(replicas: Mapping[str, str], headers: Mapping[str, str]) -> list[Violation]:
    """A Convergent for each replica whose view differs from its store, or has differed since its start; a Stalled for
    one that does not answer. replicas: name -> URL of the API; all of them should serve. headers: of each request.
    """
    async with ApiClient(timeout_s=CHECK_S, headers=headers) as api:
        found = await asyncio.gather(*(_violation(api, *each) for each in replicas.items()))
    return [violation for violation in found if violation is not None]


async def _violation(api: ApiClient, name: str, url: str) -> Violation | None:
    told: object = ""
    try:
        async with asyncio.timeout(CHECK_S):
            while True:
                try:
                    answer = await api.ask("GET", url + "/consistent")
                    if answer.status == 200:
                        count = int(answer.body["differencesSinceStart"])
                        break
                    told = answer.body
                except FAILURES as error:
                    told = repr(error)
                await asyncio.sleep(RETRY_S)
    except TimeoutError:
        return Stalled(f"{name} did not compare its view with its store within {CHECK_S:g} s: {told}")
    return Convergent(f"the view of {name} differed from its store in {count} resources") if count else None
