"""List and download the files of a backup. `selection` contains the fields of BackupPathRequest."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager
from typing import Any, TypeVar

from cloudless.client.operations.volumes.volume_export import Write, receive_data
from cloudless.client.progress import report, report_step, warn
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.errors import Unavailable
from cloudless.rpc.v1 import volume_restore_pb2 as pb

R = TypeVar("R", pb.ListBackupFilesResponse, pb.DownloadBackupFileResponse)


def list_files(client: Client, selection: Mapping[str, Any]) -> list[pb.BackedUpFile]:
    responses = client.stream(rpc.LIST_BACKUP_FILES, pb.BackupPathRequest(**selection))
    _read_summary(responses)
    return [file for response in responses for file in response.files]


def download_file(
    client: Client, selection: Mapping[str, Any], open_output: Callable[[bool], AbstractContextManager[Write]]
) -> pb.BackupPathSummary:
    """Download a file, or a directory as a tar archive. The argument of `open_output` is true for a directory."""
    with report_step(f"download from a backup of volume {selection['name']}"):
        responses = client.stream(rpc.DOWNLOAD_BACKUP_FILE, pb.BackupPathRequest(**selection))
        summary = _read_summary(responses)
        with open_output(summary.is_directory) as write:
            if not receive_data(responses, write, summary.size_bytes):
                raise Unavailable("the download is incomplete or corrupted", hint="repeat the command")
    return summary


def _read_summary(responses: Iterator[R]) -> pb.BackupPathSummary:
    try:
        summary = next(responses).summary
    except StopIteration as error:
        raise Unavailable("the coordinator sent an empty response", hint="repeat the command") from error
    for warning in summary.warnings:
        warn(warning)
    report(f"reading backup {summary.backup_id[:8]} from {format_backup_time(summary.captured_at_ms)}")
    return summary
