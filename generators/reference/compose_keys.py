"""Write the console's table of Compose keys, so that the console and the CLI give a field the same name."""

from __future__ import annotations

import json

from cloudless.core.compose.compose_terms import DISPLAY_KEYS

_TEMPLATE = """\
// Generated from core/compose/compose_terms.py by `python -m generators.reference`. Do not edit.

/** @type {{Map<string, string>}} The Compose key of a workload's field and of everything below it. */
export const COMPOSE_KEYS = new Map(Object.entries({table}));
"""


def render_module() -> str:
    return _TEMPLATE.format(table=json.dumps(DISPLAY_KEYS, indent=2, sort_keys=True))
