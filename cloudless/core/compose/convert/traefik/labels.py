"""Parse Traefik labels and group them by kind and name.

As in Traefik, label keys are case-insensitive and may be defined on any service.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from cloudless.core.compose.convert.conversion_report import ComposeSetting

PREFIX = "traefik."
CONVERTED_TO_INGRESS = "becomes part of spec.ingress"
Options = dict[str, ComposeSetting]
"""The labels of a Traefik router, service or middleware, indexed by lowercase option name."""

_IMAGE = re.compile(r"(.*/)?traefik([:@].*)?")
_PROVIDER = re.compile(r"providers[._](docker|swarm)", re.IGNORECASE)
_REDIRECTS = re.compile(r"entrypoints[._]\w+[._]http[._]redirections|redirectscheme[._]scheme", re.IGNORECASE)


def list_labels(service: ComposeSetting) -> Iterator[ComposeSetting]:
    for label in (*service["labels"], *service["deploy"]["labels"]):
        if label.key.lower().startswith(PREFIX):
            yield label


def group_labels(service: ComposeSetting, kind: str, protocol: str = "http") -> dict[str, Options]:
    """Group a service's Traefik labels by the name of the router, Traefik service or middleware that they configure."""
    groups: dict[str, Options] = {}
    for label in list_labels(service):
        match label.key.lower().split(".", 4):
            case [_, *section, name, option] if section == [protocol, kind]:
                groups.setdefault(name, {})[option] = label
    return groups


def read_names(setting: ComposeSetting | None) -> list[str]:
    """Parse a comma-separated list of names such as `auth@docker, strip`."""
    names = (name.strip().lower() for name in str(setting.value if setting else "").split(","))
    return [name.removesuffix("@docker").removesuffix("@swarm") for name in names if name]


def is_true(setting: ComposeSetting | None) -> bool:
    return setting is not None and str(setting.value).lower() in ("true", "1")


def is_enabled(service: ComposeSetting, *, by_default: bool) -> bool:
    switches = [label for label in list_labels(service) if label.key.lower() == "traefik.enable"]
    return all(map(is_true, switches)) if switches else by_default


def is_traefik(service: ComposeSetting) -> bool:
    """Return whether a service is a Traefik instance that reads the labels of other containers."""
    mounts = (str(mount.get("source")) for mount in service.value.get("volumes", ()))
    reads_labels = any(source.endswith("/docker.sock") for source in mounts) or bool(
        _PROVIDER.search(_join_settings(service))
    )
    return reads_labels and bool(_IMAGE.fullmatch(service.value.get("image", "")))


def redirects_all(traefik: ComposeSetting) -> bool:
    """Return whether a Traefik service redirects all HTTP requests to HTTPS."""
    return bool(_REDIRECTS.search(_join_settings(traefik)))


def _join_settings(service: ComposeSetting) -> str:
    definition = service.value
    labels = (*(definition.get("labels") or ()), *((definition.get("deploy") or {}).get("labels") or ()))
    return " ".join((*(definition.get("command") or ()), *(definition.get("environment") or ()), *labels))
