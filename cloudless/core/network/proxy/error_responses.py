"""Generate the Caddy handlers that respond when the proxy cannot pass a request to a task."""

from __future__ import annotations

from cloudless.core.network.proxy.caddy_config_snippets import Json, always, page, subroute, when

_IS_BROWSER: Json = {"header": {"Accept": ["*text/html*"]}}


def respond_unavailable(reason: str) -> Json:
    """Return a handler that responds with 503. A browser gets the error page, and other clients get `reason`."""
    return subroute(
        when(_IS_BROWSER, {"handler": "error", "status_code": 503}),
        always(page(503, f"Service Unavailable: {reason}")),
    )
