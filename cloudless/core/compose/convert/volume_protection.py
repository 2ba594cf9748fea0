"""Convert `x-cloudless: {protect: …}`, which can be set on a named volume or on a service's mount."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.manifest.declarations.protection import PROTECTION
from cloudless.core.manifest.fields.reader import read_record
from cloudless.core.text.field_reader import Fields, FieldViolations


def read_protection(owner: ComposeSetting, *, is_persistent: bool) -> dict[str, Any] | None:
    """Return the value of the manifest field `protect` for a volume or a mount, or None if the key is absent."""
    protect = owner["x-cloudless"]["protect"]
    if not protect:
        return None
    if problem := _check_protection(protect.value, is_persistent=is_persistent):
        protect.reject(problem)
        return None
    protect.accept("the volume gets a standby on another node")
    return {"failover": "manual", **protect.value}


def _check_protection(value: object, *, is_persistent: bool) -> str:
    """Validate the settings here, so that an error refers to their line instead of a service's mount."""
    if not isinstance(value, Mapping):
        return "must be a mapping such as {failover: auto} or {failover: manual}"
    if not is_persistent:
        return "cannot protect an absolute or read-only path, a tmpfs or an external volume"
    problems = FieldViolations()
    read_record(PROTECTION, Fields(dict(value), "", problems))
    return "; ".join(map(str, problems.found()))
