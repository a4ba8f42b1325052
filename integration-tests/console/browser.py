"""A tab of headless Chromium on one console. Elements are found by role and label, as a screen reader finds them."""

import contextlib
import shutil
import urllib.parse
from collections.abc import Iterator
from pathlib import Path

from cluster import PATIENCE_S, Console, equal
from playwright.sync_api import Browser, ConsoleMessage, Locator, Page, expect, sync_playwright

# Without these, Chromium looks for updates and for its vendor's services.
FLAGS = [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]


@contextlib.contextmanager
def chromium() -> Iterator[Browser]:
    expect.set_options(timeout=PATIENCE_S * 1000)
    with sync_playwright() as playwright, contextlib.closing(
        playwright.chromium.launch(executable_path=shutil.which("chromium"), args=FLAGS)
    ) as browser:
        yield browser


class Tab:
    def __init__(self, page: Page, url: str) -> None:
        self.page, self.url = page, url

    def open(self, *path: str, **query: object) -> None:
        parts = "/".join(urllib.parse.quote(part, safe="") for part in path)
        self.page.goto(f"{self.url}/#/{parts}{'?' if query else ''}{urllib.parse.urlencode(query)}")

    def follow(self, navigation: str, link: str) -> None:
        self.page.get_by_role("navigation", name=navigation).get_by_role("link", name=link, exact=True).click()

    def link(self, name: str) -> Locator:
        return self.page.get_by_role("main").get_by_role("link", name=name, exact=True)

    def button(self, name: str) -> Locator:
        return self.page.get_by_role("button", name=name, exact=True)

    def title(self) -> Locator:
        return self.page.get_by_role("heading", level=1)

    def status(self, name: str) -> Locator:
        return self.page.get_by_role("status", name=name, exact=True)

    def region(self, name: str) -> Locator:
        return self.page.get_by_role("region", name=name, exact=True)

    def rows(self, table: str) -> Locator:
        """The rows of a table, without its heading."""
        return self.page.get_by_role("table", name=table, exact=True).get_by_role("row").filter(has=self.page.get_by_role("cell"))

    def search(self, text: str) -> None:
        self.page.get_by_role("searchbox", name="Search", exact=True).fill(text)
        self.button("Show records").click()

    def record(self, partition: int, offset: int) -> Locator:
        """Opens a record of the list."""
        self.button(f"Offset {offset} of partition {partition}").click()
        return self.region("Record")

    def log_in(self, user: str, password: str) -> None:
        self.page.get_by_role("textbox", name="User", exact=True).fill(user)
        self.page.get_by_label("Password", exact=True).fill(password)
        self.button("Log in").click()

    def plan(self, title: str, fields: dict[str, str] | None = None) -> Locator:
        """Opens the dialog of an action, fills in its fields by their labels, and asks for the plan."""
        self.button(title).click()
        dialog = self.page.get_by_role("dialog", name=title, exact=True)
        for label, value in (fields or {}).items():
            dialog.get_by_label(label, exact=True).fill(value)
        if fields:
            dialog.get_by_role("button", name="Show plan").click()
        return dialog

    def apply(self, title: str, name: str | None = None) -> None:
        """Applies the plan that is shown. `name` is that of a destructive one, which must not be possible without it."""
        dialog = self.page.get_by_role("dialog", name=title, exact=True)
        button = dialog.get_by_role("button", name=title, exact=True)
        if name is not None:
            expect(button).to_be_disabled()
            dialog.get_by_label("Type the name to confirm").fill(name)
        button.click()
        expect(dialog).to_be_hidden()


@contextlib.contextmanager
def visit(browser: Browser, console: Console, screenshot: Path | None = None) -> Iterator[Tab]:
    """Fails if a script fails, the content security policy is broken, a message box opens, or anything is loaded from elsewhere.

    `screenshot` is written if the test fails.
    """
    faults: list[str] = []

    def logged(message: ConsoleMessage) -> None:
        # Chromium logs every answer with an error status, and the pages handle those.
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            faults.append(message.text)

    with contextlib.closing(browser.new_context(viewport={"width": 1400, "height": 900}, locale="en-US", timezone_id="UTC")) as context:
        context.set_default_timeout(PATIENCE_S * 1000)
        page = context.new_page()
        page.on("console", logged)
        page.on("pageerror", lambda error: faults.append(f"a script has failed: {error}"))
        page.on("dialog", lambda box: faults.append(f"a message box has opened: {box.message}"))
        page.on("request", lambda request: None if request.url.startswith(f"{console.url}/") else faults.append(request.url))
        try:
            yield Tab(page, console.url)
        except Exception as error:
            error.add_note(f"faults of the page: {faults}\n{page.locator('body').aria_snapshot()[:6000]}")
            if screenshot:
                page.screenshot(path=screenshot, full_page=True)
            raise
        equal(faults, [])
