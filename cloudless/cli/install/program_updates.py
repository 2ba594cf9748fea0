"""Update etcd and Caddy on this host to the versions of this release, or to newer patch releases that are installed."""

from __future__ import annotations

import os
import platform
import shutil
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.caddy.binary_lookup import find_caddy, read_binary_version
from cloudless.adapters.caddy.process import find_process
from cloudless.adapters.caddy.proxy_directory import DIRECTORY_NAME, ProxyDirectory
from cloudless.adapters.caddy.update_request import UpdateMethod, UpdateOutcome, request_update
from cloudless.adapters.caddy.versions import TESTED_VERSION
from cloudless.adapters.etcd_process.pidfile import ProcessIdentity, find_orphan
from cloudless.adapters.host.programs.download import install_binary
from cloudless.adapters.host.programs.lookup import is_newer
from cloudless.cli.install.proxy_settings import find_proxy_settings
from cloudless.cli.install.service_paths import AGENT, COORDINATOR, Layout
from cloudless.cli.install.settings_file import SettingsFile
from cloudless.cli.install.systemd_unit import PATH
from cloudless.errors import CloudlessError, HostNotReady, StartupError
from cloudless.etcd import cache
from cloudless.etcd.apt_fetch import FetchFailed
from cloudless.etcd.binary_lookup import SearchOptions, find
from cloudless.etcd.binary_version import NotEtcd, read_version
from cloudless.etcd.known_releases import NoRelease, choose_release
from cloudless.etcd.release_install import fetch_best_release
from cloudless.etcd.version_policy import Version
from cloudless.settings import read_agent_settings, read_coordinator_settings

STABLE_S = 5.0


class EtcdUpdate:
    """Only a binary in the download cache is replaced. Any other binary is the administrator's choice."""

    def __init__(self, layout: Layout) -> None:
        self._environ = _read_environment(layout, COORDINATOR)
        self.settings = read_coordinator_settings(self._environ)

    def is_pending(self) -> bool:
        running = self._read_running_version()
        if running is None or self._environ.get("CLOUDLESS_ETCD_BIN"):
            return False
        wanted = max(_choose_patch(running), self._find_cached(running)[0])
        selected = find(self._build_search(wanted))  # A binary on the PATH may become usable after this version.
        return wanted > running and self._is_cached(selected.path)

    def run(self, check: Callable[[], None], restart: Callable[[], None]) -> tuple[UpdateOutcome, str]:
        """`check` raises an error unless the coordinator may restart now, and `restart` raises one if it fails."""
        running = self._read_running_version()
        if running is None or not self.is_pending():
            return UpdateOutcome.UPDATED, "etcd needs no update"
        _, earlier_path = self._find_cached(running)
        download_error = self._download(running)
        version, path = self._find_cached(running)
        if version <= running:
            fix = "Import it on the host with `cloudless etcd import FILE`, and upgrade again"
            reason = download_error or "the mirror has no newer patch release"
            message = f"etcd {running} keeps running, because etcd {_choose_patch(running)} is unavailable: {reason}"
            return UpdateOutcome.KEPT, f"{message}. {fix}"
        try:
            check()
        except CloudlessError:
            if path != earlier_path:  # The next start would use the download without a rollback.
                shutil.rmtree(path.parents[1])
            raise
        try:
            restart()
            self._require_stable(version)
        except CloudlessError as error:
            shutil.rmtree(path.parents[1])
            try:
                restart()
            except CloudlessError as rollback_error:
                failure = f"etcd {version} failed: {error.message}"
                return UpdateOutcome.FAILED, f"{failure}\nThe rollback also failed: {rollback_error}"
            return UpdateOutcome.FAILED, f"etcd {version} failed and was rolled back: {error.message}"
        return UpdateOutcome.UPDATED, f"etcd {version} has replaced etcd {running}"

    def _require_stable(self, version: Version) -> None:
        """A coordinator restarts a crashed etcd by itself, so the state of its service proves nothing."""
        process = self._find_process()
        time.sleep(STABLE_S)
        if self._find_process() != process or self._read_running_version() != version:
            raise StartupError("it did not keep running; see the coordinator's log")

    def _find_process(self) -> ProcessIdentity | None:
        return find_orphan(self.settings.data_dir / "etcd.pid", str(self.settings.data_dir / "etcd"))

    def _download(self, running: Version) -> str:
        """Return the reason for a failure, or ""."""
        if _choose_patch(running) <= self._find_cached(running)[0]:
            return ""
        os.environ.update(find_proxy_settings(self._environ))
        try:
            fetch_best_release(cache.get_writable_root(self._environ), self._environ, last_run=running)
        except (FetchFailed, cache.CacheUnavailable) as error:
            return str(error)
        return ""

    def _find_cached(self, running: Version) -> tuple[Version, Path]:
        """Return the binary that the next start selects. Its version counts only if it is a cached patch release."""
        binary = find(self._build_search(running))
        is_patch = binary.version.minor == running.minor and self._is_cached(binary.path)
        return binary.version if is_patch else running, binary.path

    def _build_search(self, last_run: Version) -> SearchOptions:
        allow_degraded = self.settings.allow_degraded_etcd
        return SearchOptions(environ=self._environ, allow_degraded=allow_degraded, last_run=last_run, may_fetch=False)

    def _is_cached(self, path: Path) -> bool:
        return any(path == cached for _, cached in cache.list_all_cached(self._environ))

    def _read_running_version(self) -> Version | None:
        """Return None unless etcd runs from the cache."""
        process = self._find_process()
        if process is None or not self._is_cached(Path(process.argv[0])):
            return None
        with suppress(NotEtcd):
            return read_version(Path(process.argv[0]))
        return None


class CaddyUpdate:
    def __init__(self, layout: Layout) -> None:
        self._environ = _read_environment(layout, AGENT)
        self._home = ProxyDirectory(read_agent_settings(self._environ).data_dir / DIRECTORY_NAME)

    def is_pending(self) -> bool:
        if not (running := self._read_running_version()):
            return False
        if not self._environ.get("CLOUDLESS_CADDY_BIN") and is_newer(TESTED_VERSION, running):
            return True
        with suppress(HostNotReady):
            return is_newer(read_binary_version(find_caddy(self._environ, releases=())), running)
        return False

    def run(self, method: UpdateMethod) -> tuple[UpdateOutcome, str]:
        if not self.is_pending():
            return UpdateOutcome.UPDATED, "Caddy needs no update"
        running, version = self._read_running_version(), ""
        os.environ.update(find_proxy_settings(self._environ))
        with suppress(HostNotReady):
            version = read_binary_version(find_caddy(self._environ))
        if is_newer(version, running):
            self._keep_running_binary(running)
            return request_update(self._home, method)
        message = f"Caddy {running} keeps running, because Caddy {TESTED_VERSION} cannot be downloaded"
        return UpdateOutcome.KEPT, f"{message}. Install it on the host as /usr/local/bin/caddy, and upgrade again"

    def _keep_running_binary(self, version: str) -> None:
        """Copy the binary to the cache for a rollback, because the administrator may have overwritten its file."""
        target = cache.get_writable_root(self._environ).with_name("caddy") / version / "caddy"
        if target.exists() or (process := find_process(self._home)) is None:
            return
        process.release()
        with open(f"/proc/{process.pid}/exe", "rb") as binary:
            if os.fstat(binary.fileno()).st_uid == os.geteuid():  # Root must not run a file of Caddy's user.
                target.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
                install_binary(binary, target)

    def _read_running_version(self) -> str:
        if (process := find_process(self._home)) is None:
            return ""
        try:
            user = Path(f"/proc/{process.pid}").stat().st_uid
            # The directory's group is Caddy's user. /proc shows root for a process that has made itself undumpable.
            return process.read_version((user or self._home.path.stat().st_gid) if os.geteuid() == 0 else None)
        finally:
            process.release()


def _choose_patch(running: Version) -> Version:
    """Return this release's version of etcd that has the same minor version, or else `running`."""
    with suppress(NoRelease):
        if (version := choose_release(platform.machine(), running).version).minor == running.minor:
            return version
    return running


def _read_environment(layout: Layout, role: str) -> dict[str, str]:
    return {"PATH": PATH, **SettingsFile(layout.settings_file(role)).read()}
