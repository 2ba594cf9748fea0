"""Convert between the locations that the safeguards search and the messages of SearchVolumes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from cloudless.core.compose.safeguards.data_locations import Location, Storage, StorageKind
from cloudless.rpc.v1.database_check_pb2 import FindDatabasesResponse, SearchVolumesRequest


def build_queries(locations: Iterable[Location]) -> list[SearchVolumesRequest.Query]:
    paths: dict[str, list[str]] = {}
    for location in locations:
        paths.setdefault(location.storage.name, []).append(location.path)
    return [SearchVolumesRequest.Query(volume=volume, paths=paths[volume]) for volume in paths]


def read_has_files(results: Mapping[str, FindDatabasesResponse]) -> dict[Location, bool]:
    return {
        Location(Storage(StorageKind.VOLUME, volume), path): has_files
        for volume, result in results.items()
        for path, has_files in result.has_files.items()
    }
