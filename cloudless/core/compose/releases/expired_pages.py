"""Delete the error pages of a project together with the last release that uses them."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from cloudless.core import keys
from cloudless.core.keys import Kind
from cloudless.core.model import ReleaseRecord
from cloudless.core.network.error_pages import DERIVED_NAME
from cloudless.core.plan import Change
from cloudless.core.secrets import find_uses
from cloudless.core.state.cluster_view import View, list_records, record_unchanged


def plan_page_deletions(
    view: View, namespace: str, added: Iterable[ReleaseRecord], deleted_numbers: Collection[int]
) -> Change:
    """Configs that users have named are never deleted."""
    stored = [release for release in list_records(view, ReleaseRecord) if release.namespace == namespace]
    expired = _list_pages(release for release in stored if release.number in deleted_numbers)
    expired -= _list_pages(release for release in stored if release.number not in deleted_numbers)
    expired -= _list_pages(added)
    unused = [name for name in sorted(expired) if not find_uses(view, namespace, name, Kind.CONFIG).users]
    deletes = tuple(keys.config(namespace, name) for name in unused)
    return Change(deletes=deletes, preconditions=tuple(record_unchanged(view, key) for key in deletes))


def _list_pages(releases: Iterable[ReleaseRecord]) -> set[str]:
    services = (service for release in releases for service in release.services)
    names = (route.error_page for service in services for route in service.spec.service.routes)
    return set(filter(DERIVED_NAME.fullmatch, names))
