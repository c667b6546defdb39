"""A person at the page, who finds things by their role and name, as a screen reader does.

With RAFTMESH_SCREENSHOTS=docs/interfaces/gui, the tests save the pictures of docs/interfaces/gui.md there.
They need Chromium, and with `-s` they also print the time that each question takes:

    RAFTMESH_SCREENSHOTS=docs/interfaces/gui .venv/bin/pytest -m '' -s tests/e2e/gui
"""

import contextlib
import os
import re
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from playwright.async_api import Browser, Locator, Page, Request, expect

from chaos.waiting import eventually
from tests.support.gui import chromium

DEADLINE_MS = 60_000
SCREENSHOTS = os.environ.get("RAFTMESH_SCREENSHOTS")
TABS_MAX = 80
DESKTOP = {"viewport": {"width": 1280, "height": 900}}
PHONE = {"viewport": {"width": 390, "height": 844}, "is_mobile": True, "has_touch": True}
MARKS = [pytest.mark.process, pytest.mark.skipif(not chromium.PATH, reason=chromium.MISSING)]
_MIDDLE_OF_PATH = """path => {
  const {x, y} = path.getPointAtLength(path.getTotalLength() / 2).matrixTransform(path.getScreenCTM());
  return [x, y];
}"""
_GREEN = """roots => roots.flatMap(root => [root, ...root.querySelectorAll("*")]).filter(element => {
  const isGreen = colour => [...colour.matchAll(/rgba?\\((\\d+), (\\d+), (\\d+)/g)]
    .some(([, red, green, blue]) => green - Math.max(red, blue) >= 5);
  const names = ["color", "background-color", "border-top-color", "box-shadow", "fill", "stroke"];
  const styles = [null, "::before", "::after"].map(part => getComputedStyle(element, part));
  return styles.some(style => names.some(name => isGreen(style.getPropertyValue(name))));
}).map(element => element.outerHTML.slice(0, 200))"""

expect.set_options(timeout=DEADLINE_MS)


class Visitor:
    def __init__(self, page: Page, base: str) -> None:
        self.page = page
        self.main = page.get_by_role("main")
        self.problems = page.get_by_role("list", name="Problems")
        self.map = page.get_by_role("group", name="Service map")
        self._base = base
        self._clicks = 0
        self._network_has_changed = False
        page.on("requestfailed", self._note_failure)

    def _note_failure(self, request: Request) -> None:
        self._network_has_changed |= request.failure == "net::ERR_NETWORK_CHANGED"

    async def open(self, address: str = "") -> None:
        self._network_has_changed = False
        await self.page.goto(f"{self._base}/gui#/{address}")
        await eventually(self._has_started, "the page starts", DEADLINE_MS / 1000)
        await self.settled()

    async def _has_started(self) -> bool:
        # Chromium aborts its requests, even to loopback, when another test adds a network to this machine.
        # The page imports its views after the load event, so that can still happen then.
        if self._network_has_changed:
            self._network_has_changed = False
            await self.page.reload()
        return await self.main.is_visible()

    async def settled(self) -> None:
        """Wait until the view of the present address has all its data."""
        await self.page.evaluate(
            "new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)))"
        )
        await expect(self.main).to_be_visible()
        await expect(self.page.locator(".loading")).to_have_count(0)

    def card(self, title: str) -> Locator:
        return self.page.get_by_role("region", name=title)

    def control(self, name: str, within: Locator | None = None) -> Locator:
        """The first link or button with this name."""
        scope = within or self.page
        link, button = (scope.get_by_role(role, name=name, exact=True) for role in ("link", "button"))
        return link.or_(button).first

    def on_map(self, name: str) -> Locator:
        """A service, a call ("web calls backend"), or a group ("zone east")."""
        return self.map.get_by_label(re.compile(f"^{re.escape(name)}:"))

    async def sees_on_map(self, name: str, pattern: str, tone: str = "") -> None:
        """Wait until the description of something on the map matches, and it has a colour: ok, error, ..."""
        await expect(self.on_map(name)).to_have_accessible_name(re.compile(pattern))
        if tone:
            await expect(self.on_map(name)).to_contain_class(tone)

    async def green(self, within: Locator | None = None) -> list[str]:
        """The HTML of the elements that have a shade of green among their computed colours."""
        found: list[str] = await (within or self.page.locator("body")).evaluate_all(_GREEN)
        return found

    async def click_on_call(self, name: str) -> None:
        """Click on the line of a call, which is not in the middle of its box."""
        self._clicks += 1
        line = self.on_map(name).locator(".target")
        await line.scroll_into_view_if_needed()
        await self.page.mouse.click(*await line.evaluate(_MIDDLE_OF_PATH))

    async def click(self, target: str | Locator, within: Locator | None = None) -> None:
        self._clicks += 1
        await (self.control(target, within) if isinstance(target, str) else target).click()

    async def sees(self, where: str | Locator, *patterns: str) -> None:
        """Wait until a card or another element has a text that matches each regular expression."""
        for pattern in patterns:
            await expect(self.card(where) if isinstance(where, str) else where).to_contain_text(
                re.compile(pattern, re.DOTALL)
            )

    async def tab_to(self, target: Locator) -> None:
        """Press Tab until the element has the focus."""
        for _ in range(TABS_MAX):
            if await target.evaluate("element => element === document.activeElement"):
                return
            await self.page.keyboard.press("Tab")
        raise AssertionError(f"{TABS_MAX} times Tab did not reach {target}")

    @contextlib.asynccontextmanager
    async def asks(self, question: str, *, clicks: int) -> AsyncIterator[None]:
        """From the first view, the block finds the answer with so many clicks. `pytest -s` shows how long it took."""
        started, self._clicks = time.monotonic(), 0
        await self.page.goto("about:blank")
        await self.page.goto(f"{self._base}/gui")
        yield
        assert self._clicks == clicks, question
        print(f"| {question} | {clicks} | {time.monotonic() - started:.1f} s |")

    async def screenshot(self, name: str, height: int = 0) -> None:
        """Save a picture, if that was asked for. height: in pixels, if not that of the window."""
        if SCREENSHOTS and (size := self.page.viewport_size):
            await self.page.set_viewport_size({"width": size["width"], "height": height or size["height"]})
            await self.page.mouse.move(0, 0)
            await self.page.evaluate("scrollTo(0, 0)")
            await self.settled()
            await self.page.screenshot(path=Path(SCREENSHOTS) / f"{name}.png", caret="initial")
            await self.page.set_viewport_size(size)


@contextlib.asynccontextmanager
async def visit(browser: Browser, base: str, **options: Any) -> AsyncIterator[Visitor]:
    """A new window for the replica at `base`. Fails if a script fails, or violates the content security policy."""
    errors: list[str] = []
    usual = DESKTOP | {"reduced_motion": "reduce", "locale": "en-GB", "timezone_id": "UTC"}
    async with await browser.new_context(**usual | options) as context:
        context.set_default_timeout(DEADLINE_MS)
        page = await context.new_page()
        page.on("pageerror", lambda error: errors.append(error.stack or error.message))
        page.on("console", lambda message: errors.append(message.text) if message.type == "error" else None)
        page.on("dialog", lambda dialog: dialog.accept())
        try:
            yield Visitor(page, base)
        finally:
            assert [each for each in errors if not each.startswith("Failed to load resource")] == []
