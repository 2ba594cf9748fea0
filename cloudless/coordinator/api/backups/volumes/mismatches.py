"""Warn about the later changes to a project that restored data does not match."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from cloudless.coordinator.api.compose_plan.database_facts import DatabaseFacts
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.core.backups.restores.major_versions import is_loaded_from_dump
from cloudless.core.compose.releases import later_changes
from cloudless.core.compose.releases.later_changes import EarlierData
from cloudless.core.compose.safeguards.data_locations import ServiceLayout
from cloudless.core.compose.safeguards.service_history import has_same_image
from cloudless.core.manifest import WorkloadManifest
from cloudless.core.model import RestorePhase, VolumeRestore, WorkloadRecord
from cloudless.core.volumes.volume_lookup import find_volume

LAYOUT_TIMEOUT_S = 3.0

Restore = tuple[str, str, VolumeRestore]
"""The namespace and the name of a volume, and its restore or undo."""


async def find_mismatches(context: HandlerContext, restores: Iterable[Restore]) -> list[str]:
    results = await asyncio.gather(*(_check_volume(context, *restore) for restore in restores))
    return [mismatch for mismatches in results for mismatch in mismatches]


async def _check_volume(context: HandlerContext, namespace: str, name: str, restore: VolumeRestore) -> list[str]:
    view, is_undo = context.access.view, restore.phase in (RestorePhase.UNDOING, RestorePhase.UNDONE)
    at_ms = restore.ordered_at_ms if is_undo else restore.source.captured_at_ms
    if (data := later_changes.find_earlier_data(view, namespace, name, at_ms)) is None:
        return []
    mismatches = [
        *later_changes.describe_passwords(view, data),
        *later_changes.describe_jobs(data),
        *later_changes.describe_pre_deploy_steps(data),
    ]
    stored = find_volume(view, namespace, name)
    other = stored.record.other_version if stored is not None else None
    # `check_major` covers the data from before an upgrade, and the deployed image itself loads a dump.
    is_checked = other is not None and at_ms < other.switched_at_ms
    if not is_checked and (is_undo or not is_loaded_from_dump(view, namespace, restore.source)):
        mismatches += await _compare_images(context, data)
    return mismatches


async def _compare_images(context: HandlerContext, data: EarlierData) -> list[str]:
    mismatches: list[str] = []
    for old, new in data.list_pairs(only_users=True):
        if not has_same_image(old.spec, new.spec):
            layouts = await asyncio.gather(_read_layout(context, old), _read_layout(context, new))
            mismatches += later_changes.describe_image(data, *layouts)
    return mismatches


async def _read_layout(context: HandlerContext, record: WorkloadRecord) -> ServiceLayout:
    manifest = WorkloadManifest(namespace=record.namespace, name=record.name, spec=record.spec)
    image = await DatabaseFacts(context, manifest, None).read_layout(record.spec, LAYOUT_TIMEOUT_S)
    return ServiceLayout(record.name, record.spec, image)
