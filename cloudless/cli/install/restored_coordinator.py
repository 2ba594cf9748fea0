"""Install the first coordinator of a cluster that `node add --restore` recovers. Every step can be repeated."""

from __future__ import annotations

import shutil
from dataclasses import replace

from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.cli.install.installer import Installer, InstallResult
from cloudless.cli.install.options import InstallOptions
from cloudless.cli.local_admin.etcd_binary import find_etcd
from cloudless.cli.local_admin.restore_target import build_restore_target
from cloudless.cli.local_admin.state_restore import StateRestoreRequest, fetch_state, restore_state
from cloudless.errors import DataDirInUse
from cloudless.offline.member_rebuild import find_ready, finish
from cloudless.settings import CoordinatorSettings

_MARKER = "restored-from-target"
"""A file in the `backups` directory that distinguishes restored data from the data of another cluster."""


def install_restored_coordinator(installer: Installer, options: InstallOptions, encoded_request: str) -> InstallResult:
    _restore_data_directory(installer, options, StateRestoreRequest.decode(encoded_request))
    result = installer.install(options)
    installer.sign_in(installer.resolve_coordinator_settings(options))
    return result


def _restore_data_directory(installer: Installer, options: InstallOptions, request: StateRestoreRequest) -> None:
    """Create the coordinator's settings file and data directory, unless an earlier attempt has done so."""
    settings = installer.resolve_coordinator_settings(options)
    work_dir = settings.data_dir / "backups" / ".recovery"
    shutil.rmtree(work_dir, ignore_errors=True)
    if _has_restored_data(settings):
        return
    for directory in (settings.data_dir, work_dir.parent, work_dir):
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        state = fetch_state(request.source, work_dir)
        options = replace(options, free_ports=options.free_ports or state.free_ports)
        installer.check(options)
        installer.write_settings(options)  # The ports of a coordinator are selected only while it has no data.
        settings = installer.resolve_coordinator_settings(options)
        scheme = "https" if settings.tls else "http"
        target = build_restore_target(
            settings.data_dir, settings.node_id, settings.raft_address, scheme, settings.identity_dir
        )
        work_dir.with_name(_MARKER).touch()
        with installer.progress.step("restore the cluster state"):
            state = replace(state, free_ports=options.free_ports)
            restore_state(state, request.node_ids, target, find_etcd(), drill=request.drill)
    finally:
        shutil.rmtree(work_dir, ignore_errors=True)


def _has_restored_data(settings: CoordinatorSettings) -> bool:
    """Return whether the state is already restored, and complete an interrupted restore. Raises DataDirInUse."""
    datadir = DataDir(settings.data_dir)
    ready = find_ready(datadir)
    if ready is None and not datadir.marker.exists():
        return False
    if not (datadir.path / "backups" / _MARKER).exists():
        raise DataDirInUse(
            f"the directory {datadir.path} contains the data of another coordinator",
            hint="restore onto empty hosts, or move the directory elsewhere",
        )
    if ready is not None:
        datadir.lock()
        try:
            finish(datadir, ready)
        finally:
            datadir.unlock()
    return True
