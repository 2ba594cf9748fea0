"""Write all generated pages of `docs/reference`, and the console's Compose keys: `python -m generators.reference`."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from cloudless.client.operations.manifests.schema import format_manifest_schema
from cloudless.coordinator.api.grpc_services import SERVICES
from cloudless.coordinator.httpapi.openapi import build_document
from cloudless.coordinator.httpapi.routes import build_routes
from generators.reference import access, commands, compose_keys, doctor, manifest, metrics, problems, python_api

_ROOT = Path(__file__).parents[2]
_DIRECTORY = _ROOT / "docs" / "reference"
_COMPOSE_KEYS_PATH = _ROOT / "console" / "src" / "changes" / "compose_key_table.js"
_PAGES: dict[str, Callable[[], str]] = {
    "access.md": access.render_access_reference,
    "commands.md": commands.render_page,
    "doctor.md": doctor.write_manual,
    "manifest.md": manifest.write_manual,
    "manifest.schema.json": format_manifest_schema,
    "metrics.md": metrics.render_metrics_reference,
    "openapi.json": lambda: build_document(build_routes(SERVICES)),
    "problems.md": problems.write_manual,
    "python.md": lambda: python_api.render() + "\n",
}

if __name__ == "__main__":
    for name, render in _PAGES.items():
        (_DIRECTORY / name).write_text(render(), encoding="utf-8")
    _COMPOSE_KEYS_PATH.write_text(compose_keys.render_module(), encoding="utf-8")
