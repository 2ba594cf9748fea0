"""Merge benchmark results.

The keys of `sections` are section names, or `SECTION:STEP,STEP` if only some steps were measured.
"""

from __future__ import annotations

from typing import Any

Result = dict[str, Any]


def section_name(key: str) -> str:
    return key.partition(":")[0]


def merge(stored: Result, fresh: Result) -> Result:
    """Return the stored result with the fresh measurements.

    A complete section replaces all earlier measurements of that section. Individual steps replace only the figures that
    they measured, and the remaining figures keep their own date, machine and versions. A failed section
    replaces nothing.
    """
    sections = dict(stored.get("sections", {}))
    for key, section in fresh["sections"].items():
        if "failed" in section and any(section_name(other) == section_name(key) for other in sections):
            continue
        measured = {figure["name"] for figure in section["figures"]}
        for other in [other for other in sections if section_name(other) == section_name(key)]:
            remaining = [figure for figure in sections[other]["figures"] if figure["name"] not in measured]
            if remaining and ":" in key:
                sections[other] = {**sections[other], "figures": remaining}
            else:
                del sections[other]
        sections[key] = section
    return {**fresh, "sections": dict(sorted(sections.items()))}
