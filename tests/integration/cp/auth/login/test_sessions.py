"""The administrator's sessions of the web UI end like tokens."""

from __future__ import annotations

import asyncio

from tests.support.cp.worker import Api


async def new_link(api: Api) -> str:
    local = {"Authorization": f"Bearer {api.worker.context.local_admin.token}"}
    link = await api.call("POST", "/login/links?reusable=true", headers=local)
    return str(link.json["path"].partition("sign-in=")[2])


async def sign_in(api: Api, code: str) -> dict[str, str]:
    session = await api.call("POST", "/login/session", {"code": code})
    return {"Authorization": f"Bearer {session.json['token']}"}


async def reads_secrets(api: Api, session: dict[str, str]) -> bool:
    return (await api.get("/global-secrets", headers=session)).status == 200


async def test_signing_out_ends_that_session_and_its_watch(api: Api) -> None:
    code = await new_link(api)
    first, second = await sign_in(api, code), await sign_in(api, code)
    async with api.session.get(f"{api.base}/meshes?watch=true", headers=first) as watch:
        assert watch.status == 200
        assert (await api.call("POST", "/logout", headers=first)).status == 200
        await asyncio.wait_for(watch.read(), 30)
    assert not await reads_secrets(api, first)
    assert await reads_secrets(api, second)


async def test_revoking_the_administrator_ends_sessions_and_links(api: Api) -> None:
    code = await new_link(api)
    session = await sign_in(api, code)
    await api.call("POST", "/tokens/revocations", {"type": "user", "name": "mesh-system:admin"})
    assert not await reads_secrets(api, session)
    assert not await reads_secrets(api, await sign_in(api, code))
    assert await reads_secrets(api, await sign_in(api, await new_link(api)))
