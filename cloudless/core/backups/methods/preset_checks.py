"""The tests that show whether a preset can log in to a database and dump all of it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import NamedTuple

from cloudless.core.backups.methods.method_advice import Profiles, find_database_workload, find_lossless_preset
from cloudless.core.model import VolumeProfile, VolumeRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified


class PresetCheck(NamedTuple):
    volume: VolumeRecord
    method: str
    workload: str


class PresetResult(NamedTuple):
    """An `obstacle` makes every dump fail. An `error` means that the test could not be completed."""

    check: PresetCheck
    obstacle: str = ""
    error: str = ""


def list_candidate_checks(view: View, volumes: Iterable[VolumeRecord], profiles: Profiles) -> Iterator[PresetCheck]:
    """Yield a test for each volume whose files and settings allow a preset."""
    for volume in volumes:
        profile = replace(profiles.get(volume.id, VolumeProfile()), preset_obstacle="")
        preset = find_lossless_preset(view, volume, profile)
        if preset and (workload := find_database_workload(view, volume)):
            yield PresetCheck(volume, preset, workload.name)


def add_obstacles(profiles: Profiles, results: Iterable[PresetResult]) -> dict[str, VolumeProfile]:
    updated = dict(profiles)
    for result in results:
        volume_id = result.check.volume.id
        if result.obstacle or volume_id in profiles:
            updated[volume_id] = replace(profiles.get(volume_id, VolumeProfile()), preset_obstacle=result.obstacle)
    return updated


def list_untested_warnings(results: Iterable[PresetResult]) -> Iterator[str]:
    for (volume, method, _), _, error in results:
        if error:
            name = qualified(volume.namespace, volume.name)
            yield (
                f"the method {method} could not be tested for volume {name}: {error}; once the database is running, "
                f"run `cloudless backup run {name}`"
            )
