"""Generate the Caddy handlers for `X-Request-Id`. They never replace the header of a client or an application.

The proxy's static responses contain the header themselves. See `caddy_config_snippets`.
"""

from __future__ import annotations

from cloudless.core.network.proxy.caddy_config_snippets import ID_HEADER, OWN_ID, REQUEST_ID, Json, when

ADD_REQUEST_ID = (
    # Caddy logs its ID only if something uses it, and a client can leave before the response.
    when({"header": {ID_HEADER: []}}, {"handler": "vars", "id": REQUEST_ID}),
    when({"header": {ID_HEADER: None}}, {"handler": "headers", "request": {"set": OWN_ID}}),
)
SET_REQUEST_ID: Json = {"handler": "headers", "response": {"set": OWN_ID}}
"""For a response that cannot come from an application."""
SEND_REQUEST_ID: Json = {"handler": "headers", "response": {"set": OWN_ID, "require": {"headers": {ID_HEADER: None}}}}
"""For a forwarded response. A route's own response headers must precede this handler to override it."""
