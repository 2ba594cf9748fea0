"""Chromium as a visitor has it: it checks certificates, and trusts one more root than it comes with."""

from __future__ import annotations

import json
import os
import shutil
import subprocess

import pytest

from tests.faults.site.hosting import HOST, NODES, Site
from tests.integration import steady_chromium
from tests.integration.console_page import FLAGS, SHOWN_MS, find_chromium

_CHAT = """() => new Promise((done, failed) => {
  const chat = new WebSocket(`wss://${location.host}/chat`);
  Object.assign(chat, {onopen: () => chat.send('hello'), onmessage: event => done(event.data), onerror: failed});
})"""


def browse(site: Site) -> dict[str, dict]:
    """Open http://app.test through each node; return what the browser has seen there."""
    path = find_chromium()
    from playwright.sync_api import sync_playwright

    environment = {**os.environ, "CHROMIUM": path, "HOME": str(_make_home(site))}
    seen = {}
    with sync_playwright() as driver:
        for node in NODES:
            flags = [*FLAGS, f"--host-resolver-rules=MAP {HOST} {site.net.host_of(node)}", "--no-proxy-server"]
            with driver.chromium.launch(
                executable_path=steady_chromium.__file__, args=flags, env=environment
            ) as browser:
                page = browser.new_page()
                answer = page.goto(f"http://{HOST}/", timeout=SHOWN_MS)
                seen[node] = {
                    "url": page.url,
                    "server": answer.server_addr()["ipAddress"],
                    "issuer": answer.security_details()["issuer"],
                    "page": json.loads(page.inner_text("body")),
                    "chat": page.evaluate(_CHAT),
                }
    return seen


def _make_home(site: Site):
    if shutil.which("certutil") is None:
        pytest.skip("needs certutil (Debian: apt-get install libnss3-tools)")
    home = site.cluster.root / "visitor"
    store = home / ".pki/nssdb"
    if not store.exists():
        store.mkdir(parents=True)
        for words in (["-N", "--empty-password"], ["-A", "-t", "C,,", "-n", "test", "-i", site.authority.root_file]):
            subprocess.run(["certutil", "-d", f"sql:{store}", *words], check=True)
    return home
