"""Record how a Compose file refers to its error pages, so that generated Compose text can use the same references.

A route has only the name of the page's config. In a Compose file, that name would ignore later changes of the page.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import Any

from cloudless.core.compose_labels import ERROR_PAGES_ANNOTATION


def annotate_page_sources(sources: Mapping[str, str]) -> dict[str, str]:
    """`sources` is keyed by the name of the config."""
    return {ERROR_PAGES_ANNOTATION: json.dumps(sources, sort_keys=True)} if sources else {}


def restore_page_sources(routes: Iterable[Any], annotations: Mapping[str, str]) -> list[Any]:
    """Return the `ingress` entries of a manifest as entries of a Compose file."""
    sources = _read_sources(annotations)
    return [
        route | {"errorPage": sources[route["errorPage"]]}
        if isinstance(route, dict) and route.get("errorPage") in sources
        else route
        for route in routes
    ]


def _read_sources(annotations: Mapping[str, str]) -> dict[str, str]:
    """Users can change the annotation, so an invalid value is ignored."""
    try:
        return {name: str(source) for name, source in json.loads(annotations[ERROR_PAGES_ANNOTATION]).items()}
    except (KeyError, ValueError, AttributeError, RecursionError):
        return {}
