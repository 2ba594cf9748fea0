"""Merge benchmark results, and select the results that describe the current version.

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
    they measured, and the remaining figures keep their own date, machine and versions.
    """
    sections = dict(stored.get("sections", {}))
    for key, section in fresh["sections"].items():
        measured = {figure["name"] for figure in section["figures"]}
        for other in [other for other in sections if section_name(other) == section_name(key)]:
            remaining = [figure for figure in sections[other]["figures"] if figure["name"] not in measured]
            if remaining and ":" in key:
                sections[other] = {**sections[other], "figures": remaining}
            else:
                del sections[other]
        sections[key] = section
    return {**fresh, "sections": dict(sorted(sections.items()))}


def select_current(result: Result) -> Result:
    """Return the result without the sections that are more than two minor versions older than the newest one.

    A release measures the sections that it affects. The page states the version of each section.
    """
    versions = {key: _minor_version(section) for key, section in result["sections"].items()}
    major, minor = max(versions.values(), default=(0, 0))
    oldest = (major, minor - 2)
    return {**result, "sections": {key: result["sections"][key] for key in versions if versions[key] >= oldest}}


def _minor_version(section: dict[str, Any]) -> tuple[int, ...]:
    return tuple(map(int, section["versions"]["cloudless"].split(".")[:2]))
