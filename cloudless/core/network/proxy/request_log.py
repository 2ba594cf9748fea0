"""Configure the access log from which the agent counts the requests of each route.

Caddy's own metrics cannot distinguish the routes of one host, and a reload resets them. A line of this log contains
only the status and the ID of the route, and nothing about the client or the URL.
"""

from __future__ import annotations

import hashlib

from cloudless.core.network.proxy.caddy_config_snippets import HOME, OWN, Json
from cloudless.core.network.proxy.served_routes import ServedRoute

REQUEST_LOG = f"{OWN}/requests.log"
REQUEST_LOG_MB = 8
ACCESS_LOGGER = "http.log.access"
_OMITTED_FIELDS = ("request", "bytes_read", "user_id", "duration", "size", "resp_headers")

REQUEST_LOG_CONFIG: Json = {
    "include": [ACCESS_LOGGER],
    "writer": {
        "output": "file",
        "filename": f"{HOME}/{REQUEST_LOG}",
        "roll_size_mb": REQUEST_LOG_MB,
        "roll_keep": 1,
        "roll_gzip": False,
    },
    "encoder": {
        "format": "filter",
        "wrap": {"format": "json", "message_key": "", "level_key": "", "time_key": "", "name_key": ""},
        "fields": {name: {"filter": "delete"} for name in _OMITTED_FIELDS},
    },
}


def get_route_name(served: ServedRoute) -> str:
    """Return the route's first host and path, so that a route keeps its history when hosts or paths are appended."""
    return "".join((*served.route.hosts[:1], *served.route.paths[:1]))


def get_route_id(served: ServedRoute) -> str:
    return hashlib.sha256(f"{served.owner} {get_route_name(served)}".encode()).hexdigest()[:16]


def log_route_id(served: ServedRoute) -> Json:
    """Return the Caddy handler that adds the route's ID to the log line of a request."""
    return {"handler": "log_append", "key": "route", "value": get_route_id(served), "early": True}
