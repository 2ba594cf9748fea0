"""Traefik's labels as it reads them: by kind and name, in any case of letters, whichever service has them."""

from __future__ import annotations

import re
from collections.abc import Iterator

from cloudless.core.compose.convert.ledger import Line

PREFIX = "traefik."
Options = dict[str, Line]
"""By what follows the name of a router, service or middleware, in lower case."""

_IMAGE = re.compile(r"(.*/)?traefik([:@].*)?")
_PROVIDER = re.compile(r"providers[._](docker|swarm)", re.IGNORECASE)
_REDIRECTS = re.compile(r"entrypoints[._]\w+[._]http[._]redirections|redirectscheme[._]scheme", re.IGNORECASE)


def list_labels(service: Line) -> Iterator[Line]:
    for label in (*service["labels"], *service["deploy"]["labels"]):
        if label.key.lower().startswith(PREFIX):
            yield label


def group_labels(service: Line, kind: str, protocol: str = "http") -> dict[str, Options]:
    """Return a service's `routers`, `services` or `middlewares`, by name."""
    found: dict[str, Options] = {}
    for label in list_labels(service):
        match label.key.lower().split(".", 4):
            case [_, *written, name, option] if written == [protocol, kind]:
                found.setdefault(name, {})[option] = label
    return found


def read_names(line: Line | None) -> list[str]:
    """Return the names in a list like `auth@docker, strip`."""
    names = (name.strip().lower() for name in str(line.value if line else "").split(","))
    return [name.removesuffix("@docker").removesuffix("@swarm") for name in names if name]


def is_true(line: Line | None) -> bool:
    return line is not None and str(line.value).lower() in ("true", "1")


def is_enabled(service: Line, *, by_default: bool) -> bool:
    switches = [label for label in list_labels(service) if label.key.lower() == "traefik.enable"]
    return all(map(is_true, switches)) if switches else by_default


def is_traefik(service: Line) -> bool:
    """Return whether a service is a Traefik that reads the labels of others."""
    mounts = (str(mount.get("source")) for mount in service.value.get("volumes", ()))
    reads = any(source.endswith("/docker.sock") for source in mounts) or bool(_PROVIDER.search(_settings_of(service)))
    return reads and bool(_IMAGE.fullmatch(service.value.get("image", "")))


def redirects_all(traefik: Line) -> bool:
    """Return whether a Traefik sends all plain requests on to HTTPS."""
    return bool(_REDIRECTS.search(_settings_of(traefik)))


def _settings_of(service: Line) -> str:
    written = service.value
    labels = (*(written.get("labels") or ()), *((written.get("deploy") or {}).get("labels") or ()))
    return " ".join((*(written.get("command") or ()), *(written.get("environment") or ()), *labels))
