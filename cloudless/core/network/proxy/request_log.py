"""Configure the access log from which the agent counts the requests of each route.

Caddy's own metrics cannot distinguish the routes of one host, and a reload resets them. A line of this log contains
only the status, the ID of the route and, except for static assets, a 32-bit hash of the path and query.
Writing the log costs Caddy about 15 to 20% more CPU time per request.
"""

from __future__ import annotations

import hashlib

from cloudless.core.model import Route
from cloudless.core.network.proxy.caddy_config_snippets import HOME, OWN, Json, when
from cloudless.core.network.proxy.served_routes import ServedRoute

REQUEST_LOG = f"{OWN}/requests.log"
REQUEST_LOG_MB = 8
ACCESS_LOGGER = "http.log.access"
_OMITTED_FIELDS = ("request", "bytes_read", "user_id", "duration", "size", "resp_headers")
_ASSET_EXTENSIONS = "css js mjs map png jpg jpeg gif svg webp avif ico woff woff2 ttf otf mp4 webm txt".split()
_IS_ASSET = {"path_regexp": {"pattern": rf"\.(?:{'|'.join(_ASSET_EXTENSIONS)})$"}}
LOG_PAGE = when(
    {"not": [_IS_ASSET]}, {"handler": "log_append", "key": "page", "value": "{http.request.orig_uri}", "early": True}
)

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
        "fields": {name: {"filter": "delete"} for name in _OMITTED_FIELDS} | {"page": {"filter": "hash"}},
    },
}


def get_route_name(served: ServedRoute) -> str:
    """Return the route's first host and path, so that a route keeps its history when hosts or paths are appended."""
    return served.route.home_page


def get_route_id(served: ServedRoute) -> str:
    return hashlib.sha256(f"{served.owner} {get_route_name(served)}".encode()).hexdigest()[:16]


def hash_page(uri: str) -> str:
    return hashlib.sha256(uri.encode()).hexdigest()[:8]


def list_home_pages(route: Route) -> frozenset[str]:
    """Return the hashes that Caddy logs for the route's first path, with and without a trailing slash."""
    prefix = "".join(route.paths[:1]).rstrip("/")
    return frozenset(map(hash_page, (prefix or "/", f"{prefix}/")))


def log_route_id(served: ServedRoute) -> Json:
    """Return the Caddy handler that adds the route's ID to the log line of a request."""
    return {"handler": "log_append", "key": "route", "value": get_route_id(served), "early": True}
