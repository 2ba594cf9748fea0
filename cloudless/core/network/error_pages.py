"""Validate the error pages of routes, and render the built-in pages.

A route names a config that contains its page, so specs, releases and the service map contain only that name. Proxies
receive the newest version. The name of a Compose project's page is derived from its content, so that the page belongs
to the release.
"""

from __future__ import annotations

import hashlib
import re
from html import escape

PAGE_BYTES_MAX = 64 * 1024
MESSAGE_SLOT = "<!-- message -->"
"""The place in a route's page at which the maintenance message is inserted."""
ID_SLOT = "<!-- request-id -->"
"""The place in a page at which the proxy inserts the ID of the request."""
DERIVED_NAME = re.compile(r"error-page-[0-9a-f]{16}")

_STYLE = (
    ":root{color-scheme:light dark}"
    "body{margin:0;min-height:90vh;display:grid;place-items:center;background:#fafafa;color:#52525b;"
    "font:1.0625rem/1.55 system-ui,sans-serif}"
    "main{max-width:30rem;padding:1.5rem;text-align:center;overflow-wrap:anywhere}"
    "h1{margin:0;font-size:1.625rem;line-height:1.25;font-weight:600;color:#18181b}"
    "p{margin:1rem 0 0;white-space:pre-line}"
    "small{display:block;margin-top:2rem;font-size:.8125rem}code{user-select:all}"
    "@media(prefers-color-scheme:dark){body{background:#18181b;color:#b4b4bc}h1{color:#fafafa}}"
)
_FOOTER_STYLE = (
    "position:fixed;right:0;bottom:0;padding:2px 8px;background:#fafafa;color:#52525b;font:12px system-ui,sans-serif"
)


def decode_page(content: bytes) -> str:
    """Raises ValueError with a message that continues the name of the file or config."""
    if len(content) > PAGE_BYTES_MAX:
        raise ValueError(f"is larger than {PAGE_BYTES_MAX // 1024} KiB; remove or shrink its embedded images and fonts")
    try:
        text = content.decode()
    except UnicodeDecodeError:
        raise ValueError("is not UTF-8 text; save it with the encoding UTF-8") from None
    # Visitors can read the page, so a wrong path must not publish a key or a file of variables.
    if not text.removeprefix("\ufeff").lstrip().startswith("<"):
        raise ValueError("is not an HTML page; it must start with a tag, such as `<!doctype html>`")
    return text


def derive_config_name(content: bytes) -> str:
    return f"error-page-{hashlib.sha256(content).hexdigest()[:16]}"


def render_error_page(*, reloads: bool) -> str:
    if reloads:
        return _render("Temporarily unavailable", "The site is not responding.\nThis page reloads automatically.")
    return _render(
        "Temporarily unavailable",
        "Your request may not have been completed. Wait a moment, and check before you send it again.",
    )


def render_maintenance_page(message: str = "", custom_page: str = "") -> str:
    """A route's own page is used unless it has no place for the message."""
    if custom_page and (MESSAGE_SLOT in custom_page or not message):
        return custom_page.replace(MESSAGE_SLOT, escape(message))
    return _render("Down for maintenance", message or "Please try again later.")


def render_maintenance_text(message: str = "") -> str:
    return "503 Service Unavailable: down for maintenance\n" + (f"{message}\n" if message else "")


def add_id_slot(page: str) -> str:
    """Append a footer with the request ID to a page that has no place for it."""
    if ID_SLOT in page:
        return page
    return f'{page}<div style="{_FOOTER_STYLE}">Request ID: <span style="user-select:all">{ID_SLOT}</span></div>\n'


def add_reload_script(page: str, delay_s: int) -> str:
    """Browsers ignore the `Refresh` header if the URL has a fragment."""
    return f"{page}<script>location.hash&&setTimeout(()=>location.reload(),{delay_s * 1000})</script>\n"


def _render(title: str, text: str) -> str:
    return (
        '<!doctype html><html lang="en"><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width,initial-scale=1"><link rel="icon" href="data:,">'
        f"<title>{title}</title><style>{_STYLE}</style>"
        f'<main><h1>{title}</h1><p dir="auto">{escape(text)}</p>'
        f"<small>Request ID: <code>{ID_SLOT}</code></small></main></html>\n"
    )
