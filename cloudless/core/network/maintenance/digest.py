"""Identify a set of maintenance pages with a short text, which agents and coordinators compute in the same way."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping

from cloudless.core.network.service_map import MappedMaintenance, MappedService


def digest_pages(pages: Mapping[tuple[str, str], MappedMaintenance]) -> str:
    """`pages` is keyed by namespace and workload. The digest of no pages is ""."""
    rows = [(ref, pages[ref].message, pages[ref].allow_from) for ref in sorted(pages)]
    return hashlib.sha256(json.dumps(rows).encode()).hexdigest()[:16] if rows else ""


def digest_services(services: Iterable[MappedService]) -> str:
    return digest_pages({(s.namespace, s.name): s.maintenance for s in services if s.maintenance is not None})
