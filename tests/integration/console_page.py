"""Run `cloudless console` as a process, and open its page in the system's headless Chromium.

Driven by playwright's Python package, which talks to the installed browser and downloads none. Where either is missing,
`find_chromium` says so by a skip.
"""

from __future__ import annotations

import os
import shutil
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.integration import steady_chromium
from tests.integration.cluster import LocalCluster
from tests.preloaded import Started
from tests.waiting import DEADLINE_S

BROWSERS = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")
"""The first is the same engine without windows, menus and an address bar, which cost as much as the page."""
# Root may not use the sandbox, containers have a small /dev/shm; nothing but our own page is loaded. A browser with an
# address bar renders two pages of its own for each window. The last switch replaces playwright's, so it has what
# playwright turns off too: requests at the start, and what would change how our page is loaded.
_TURNED_OFF = (
    "WebUIOmniboxPopup", "WebUIOmniboxAimPopup",
    "AimEnabled", "NetworkTimeServiceQuerying", "OptimizationHints", "PreconnectToSearch",
    "AvoidCorsURLLoaderRestartOnRedirect", "AvoidUnnecessaryBeforeUnloadCheckSync", "DestroyProfileOnBrowserClose",
    "HttpsFirstBalancedModeAutoEnable", "HttpsUpgrades", "LensOverlay", "MediaRouter", "PaintHolding",
    "SuppressFullscreenFromUnfocusedView", "ThirdPartyStoragePartitioning",
)  # fmt: skip
FLAGS = ["--no-sandbox", "--disable-dev-shm-usage", "--disable-gpu", f"--disable-features={','.join(_TURNED_OFF)}"]
SHOWN_MS = 60_000
_KEPT_VARIABLES = ("PATH", "HOME", "LANG", "LC_ALL", "TZ")

# Notes when a coordinator's card first shows that it does not answer, and when another first leads.
OBSERVE = """old => {
  const seen = window.seen = {};
  const look = () => {
    for (const card of document.querySelectorAll('[data-coordinator]')) {
      const {coordinator, state, leads} = card.dataset;
      if (coordinator === old && state === 'unreachable') seen.dead ??= Date.now();
      if (coordinator !== old && leads === 'true') seen.next ??= Date.now();
    }
    if (document.querySelector('#link').dataset.phase === 'lost') seen.lost ??= Date.now();
  };
  new MutationObserver(look).observe(document, {subtree: true, childList: true, attributes: true, characterData: true});
  look();
}"""


def find_chromium() -> str:
    """Return the browser's path; skips the test where there is none, or nothing to drive it with."""
    pytest.importorskip("playwright", reason="playwright is not installed: no browser can be driven")
    found = next((path for name in BROWSERS if (path := shutil.which(name))), None)
    if found is None:
        pytest.skip("there is no Chromium on this machine (Debian: apt-get install chromium-headless-shell)")
    return found


@contextmanager
def chromium() -> Iterator[Any]:
    """Run one browser; its contexts share nothing."""
    path = find_chromium()
    from playwright.sync_api import sync_playwright

    with sync_playwright() as driver:
        environment = {**os.environ, "CHROMIUM": path}
        browser = driver.chromium.launch(executable_path=steady_chromium.__file__, args=FLAGS, env=environment)
        try:
            yield browser
        finally:
            browser.close()


@contextmanager
def console(
    cluster: LocalCluster, *http: str, http_addresses: Sequence[str] = (), **settings: str | Path
) -> Iterator[str]:
    """Run `cloudless console`, and yield the address that it prints. It uses the coordinators named `http` in this
    order, or else `http_addresses`.
    """
    given = {**cluster.trust.cli_settings(), "COORDINATORS": ",".join(cluster.api_addresses()), **settings}
    environment = {k: v for k, v in os.environ.items() if k in _KEPT_VARIABLES}
    environment |= {f"CLOUDLESS_{name}": str(value) for name, value in given.items()}
    http_addresses = [cluster.processes[name].address("http") for name in http] or http_addresses
    addresses = [word for address in http_addresses for word in ("--http", address)]
    reading, writing = os.pipe()
    with open(reading) as said:
        with open(writing, "wb") as output:
            process = Started(["console", "--no-browser", *addresses], environment, output)
        try:
            line = said.readline()
            assert line.startswith("console: http://127.0.0.1:"), line + said.read()
            yield line.removeprefix("console: ").strip()
        finally:
            process.send_signal(signal.SIGTERM)
            try:
                assert process.wait(DEADLINE_S) == 0
            finally:
                process.kill()


def open_page(browser: Any, url: str, route: str = "", **options: Any) -> Any:
    """Return a page that is live; what its scripts complain of is kept in `page.complaints`."""
    page = browser.new_context(**options).new_page()
    visit(page, url, "#link[data-phase=live]")
    if route:
        go(page, route)
    return page


def visit(page: Any, url: str, selector: str) -> None:
    """Go to the console and wait until there is what a selector says."""
    page.complaints = []
    page.failed = []
    page.on("pageerror", lambda error: page.complaints.append(str(error)))
    page.on("console", lambda said: page.complaints.append(said.text) if "Content Security" in said.text else None)
    page.set_default_timeout(SHOWN_MS)
    page.on("requestfailed", lambda asked: page.failed.append(f"{asked.url}: {asked.failure}"))
    page.goto(url)
    try:
        page.wait_for_selector(selector, state="attached")
    except Exception as error:
        said = page.locator("body").inner_text()[:600]
        raise AssertionError(f"{url} has no {selector}: {said}\n{page.complaints} {page.failed[-5:]}") from error


def go(page: Any, route: str) -> None:
    page.evaluate("route => { location.hash = '#/' + route }", route)


def count_thread_time(page: Any) -> Callable[[], float]:
    """Return a function that reads the CPU time of the page's main thread, in seconds."""
    session = page.context.new_cdp_session(page)
    session.send("Performance.enable")

    def used_s() -> float:
        told = session.send("Performance.getMetrics")["metrics"]
        return float(next(one["value"] for one in told if one["name"] == "ThreadTime"))

    return used_s


def wait_seen(page: Any, *names: str) -> None:
    """Wait until the `OBSERVE` script has recorded all of these events."""
    page.wait_for_function("names => names.every(name => window.seen[name])", arg=list(names))
