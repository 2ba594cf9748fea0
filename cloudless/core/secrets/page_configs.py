"""Look up and validate the configs that routes use as error pages."""

from __future__ import annotations

from contextlib import suppress

from cloudless.core.keys import Kind
from cloudless.core.model import WorkloadSpec
from cloudless.core.network.error_pages import DERIVED_NAME, decode_page
from cloudless.core.secrets.references import SecretReference
from cloudless.core.secrets.secret_catalog import find_secret
from cloudless.core.state.cluster_view import View
from cloudless.errors import FieldViolation, InvalidSpec


def is_project_page(reference: SecretReference) -> bool:
    return reference.path.endswith(".errorPage") and DERIVED_NAME.fullmatch(reference.name) is not None


def map_error_pages(view: View) -> dict[str, str]:
    """Return the valid pages that routes use, keyed by NAMESPACE/CONFIG."""
    pages = {}
    for namespace, name in _list_page_configs(view):
        if stored := find_secret(view, namespace, name, Kind.CONFIG):
            with suppress(ValueError):
                pages[f"{namespace}/{name}"] = decode_page(stored.newest.sealed)
    return pages


def require_valid_pages(view: View, namespace: str, spec: WorkloadSpec) -> None:
    """Raise InvalidSpec if a route names a config that cannot be an error page."""
    problems = []
    for index, route in enumerate(spec.service.routes):
        if stored := find_secret(view, namespace, route.error_page, Kind.CONFIG):
            try:
                decode_page(stored.newest.sealed)
            except ValueError as error:
                problems.append(
                    FieldViolation(f"spec.ingress[{index}].errorPage", f"config {route.error_page} {error}")
                )
    if problems:
        raise InvalidSpec(problems)


def check_page_config(view: View, namespace: str, name: str, value: bytes) -> None:
    """Raise InvalidSpec if a route uses the config, and its new value cannot be an error page."""
    if (namespace, name) in _list_page_configs(view):
        try:
            decode_page(value)
        except ValueError as error:
            hint = "a route uses this config as its error page"
            raise InvalidSpec([FieldViolation("value", str(error))], hint=hint) from None


def _list_page_configs(view: View) -> list[tuple[str, str]]:
    records = (workload.record for workload in view.workloads.values() if not workload.record.deleted_at_ms)
    routes = ((record.namespace, route) for record in records for route in record.spec.service.routes)
    return sorted({(namespace, route.error_page) for namespace, route in routes if route.error_page})
