"""The subprocess that handles one JSON request from standard input.

It writes lines of JSON to standard output: an empty object just before it contacts the service, and then the response.
"""

from __future__ import annotations

import json
import logging
import re
import signal
import sys
from contextlib import redirect_stdout
from urllib.parse import unquote

LIFETIME_S = 150
"""The process exits after this time even if its coordinator was killed."""
HEARTBEAT_TIMEOUT_S = 10
READ_TIMEOUT_S = 20
"""A service that responds later has usually accepted the message, so the retry is a duplicate."""
ERROR_LENGTH_MAX = 300


class _FirstWarning(logging.Handler):
    """Records why a delivery failed. Apprise only logs the reason, usually while it handles the original exception."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.reason = ""

    def emit(self, record: logging.LogRecord) -> None:
        error = sys.exception()
        self.reason = self.reason or (_describe_error(error) if isinstance(error, OSError) else record.getMessage())


def main() -> None:
    signal.alarm(LIFETIME_S)
    request = json.load(sys.stdin)
    with redirect_stdout(sys.stderr):
        try:
            response = _send_heartbeat(request["url"]) if request["action"] == "heartbeat" else _call_apprise(request)
        except Exception as error:
            response = {"error": hide_url(_describe_error(error), request["url"])}
    _write_line(response)


def _write_line(response: dict[str, str]) -> None:
    print(json.dumps(response), file=sys.__stdout__, flush=True)


def _send_heartbeat(url: str) -> dict[str, str]:
    import requests

    _write_line({})
    with requests.get(url, timeout=HEARTBEAT_TIMEOUT_S, stream=True) as response:
        return {} if response.ok else {"error": f"the server responded with HTTP status {response.status_code}"}


def _call_apprise(request: dict[str, str]) -> dict[str, str]:
    import apprise

    url, warning = request["url"], _FirstWarning()
    logging.getLogger("apprise").addHandler(warning)
    asset = apprise.AppriseAsset(app_id="cloudless", app_desc="cloudless", image_url_mask="", image_url_logo="")
    service = apprise.Apprise.instantiate(url, asset=asset)
    if service is None:
        return {"error": "Apprise does not support this service, or a required part of the URL is missing or invalid"}
    if request["action"] == "identify":
        return {"service": str(service.service_name)}
    if "overflow=" not in url:
        service.overflow_mode = apprise.OverflowMode.SPLIT  # otherwise, a service may reject every long message
    if "rto=" not in url:
        service.socket_read_timeout = READ_TIMEOUT_S
    warning.reason = ""
    sender = apprise.Apprise(service, asset=asset)
    _write_line({})
    if sender.notify(request["body"], request["title"], request["type"], body_format=apprise.NotifyFormat.TEXT):
        return {}
    return {"error": hide_url(warning.reason, url) or "the service rejected the message"}


def _describe_error(error: BaseException) -> str:
    """Describe the innermost exception, such as "Connection refused". The outer exceptions repeat the URL."""
    while (cause := error.__cause__ or error.__context__) is not None:
        error = cause
    return getattr(error, "strerror", None) or str(error) or type(error).__name__


def hide_url(text: str, url: str) -> str:
    """Remove all words of a URL from an error message. Depending on the service, even the host name is a token."""
    values = re.sub(r"[?&]\w+=", " ", url.partition("://")[2])
    words = set(re.findall(r"\w+", f"{values} {unquote(values)}".lower()))
    for word in sorted(words, key=len, reverse=True):
        text = re.sub(word if len(word) >= 8 else rf"\b{word}\b", "…", text, flags=re.IGNORECASE)
    return " ".join(text.split())[:ERROR_LENGTH_MAX]
