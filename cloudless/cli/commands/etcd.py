"""The `etcd` commands, which manage the etcd binary on this machine."""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from typing import TYPE_CHECKING

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.global_options import Command
from cloudless.errors import BadSettings, EtcdRefused, FieldViolation, InvalidSpec, ToolMissing

if TYPE_CHECKING:
    from cloudless.etcd.binary_lookup import EtcdBinary, SkippedSource
    from cloudless.etcd.version_policy import Version

_ETCD_BIN_VARIABLE = "CLOUDLESS_ETCD_BIN"


@click.group(cls=LazyGroup)
def etcd() -> None:
    """Show, download or import the etcd binary for coordinators on this machine."""


@etcd.command("show", cls=Command)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path),
    envvar="CLOUDLESS_DATA_DIR",
    show_envvar=True,
    help="Data directory of the coordinator. Existing data affects which etcd version is selected. Default: "
    "/var/lib/cloudless",
)
def show(data_dir: Path | None) -> None:
    """Show the etcd binary that a coordinator would use. For each skipped binary, the reason is shown. Nothing is
    downloaded.
    """
    from cloudless.etcd.binary_lookup import EtcdNotFound

    try:
        found = _find_local_etcd(_read_last_etcd_version(data_dir))
    except EtcdNotFound as error:
        _print_selection(None, error.refused)
        raise EtcdRefused("no suitable etcd binary was found on this machine", hint=error.hint) from error
    _print_selection(found, found.refused)


@etcd.command("fetch", cls=Command)
@click.option(
    "--version",
    "requested",
    metavar="VERSION",
    help="Official etcd release to download, such as 3.6.14. Default: the recommended version for this "
    "machine and its existing data",
)
def fetch(requested: str | None) -> None:
    """Download and verify an etcd binary.

    The source is an official release or, on Debian, a newer package. A binary that root downloads is available to all
    users. Set HTTPS_PROXY to use a proxy, or CLOUDLESS_ETCD_RELEASE_URL to use a release mirror.
    """
    from cloudless.etcd import cache
    from cloudless.etcd.apt_fetch import FetchFailed
    from cloudless.etcd.binary_lookup import SearchOptions, find
    from cloudless.etcd.progress import report_to_stderr
    from cloudless.etcd.release_install import fetch_best_release
    from cloudless.etcd.version_policy import Version

    environ = {name: value for name, value in os.environ.items() if name != _ETCD_BIN_VARIABLE}
    with report_to_stderr() as report:
        if requested is None:
            search = SearchOptions(
                force_fetch=True, last_run=_read_last_etcd_version(None), environ=environ, report=report
            )
            found = find(search)
            return _report_installed(found.path, found.version)
        try:
            version = Version.parse(requested)
        except ValueError as error:
            raise InvalidSpec(
                [
                    FieldViolation(
                        "--version", f"{requested!r} is not a valid etcd version; use a version such as 3.5.33"
                    )
                ]
            ) from error
        try:
            path, version = fetch_best_release(
                cache.get_writable_root(environ), environ, version=version, report=report
            )
        except (FetchFailed, cache.CacheUnavailable) as error:
            raise EtcdRefused(
                f"cannot download etcd {version}: {error}",
                hint="download the archive manually and run `cloudless etcd import FILE`",
            ) from error
    _report_installed(path, version)


@etcd.command("import", cls=Command)
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option(
    "--sha256",
    default="",
    metavar="SUM",
    help="Expected SHA-256 checksum of FILE. Optional if cloudless recognizes FILE as an official etcd release.",
)
def import_(file: Path, sha256: str) -> None:
    """Import etcd from a release archive or binary FILE. Use this command on machines without internet access."""
    from cloudless.etcd import cache
    from cloudless.etcd.apt_fetch import FetchFailed
    from cloudless.etcd.release_install import UnknownBuild, import_file

    try:
        path, version = import_file(cache.get_writable_root(os.environ), file, sha256)
    except UnknownBuild as error:
        import_command = shlex.join(["cloudless", "etcd", "import", str(file), "--sha256", error.sha256])
        raise EtcdRefused(
            str(error),
            hint="verify the checksum against the release's SHA256SUMS file. If you trust the file (for "
            f"example, it comes from your Linux distribution), import it with: {import_command}",
        ) from error
    except (FetchFailed, cache.CacheUnavailable) as error:
        raise EtcdRefused(
            str(error), hint="download an archive and its checksum from https://github.com/etcd-io/etcd/releases"
        ) from error
    _report_installed(path, version)


def _read_last_etcd_version(data_dir: Path | None) -> Version | None:
    """Return the etcd version that last used the data directory. Return None if the data is missing or unreadable."""
    from cloudless.adapters.etcd_process.membership_marker import Marker
    from cloudless.etcd.version_policy import Version
    from cloudless.settings import COORDINATOR_DATA_DIR

    directory = data_dir or Path(os.environ.get("CLOUDLESS_DATA_DIR") or COORDINATOR_DATA_DIR)
    try:
        version = Marker.read(directory / "member.json").last_etcd_version
    except OSError:
        return None
    return Version.parse(version) if version else None


def _find_local_etcd(last_run: Version | None) -> EtcdBinary:
    from cloudless.core.text.setting_parsers import read_boolean
    from cloudless.etcd.binary_lookup import SearchOptions, find

    setting = "CLOUDLESS_ALLOW_DEGRADED_ETCD"
    try:
        allow_degraded = read_boolean(os.environ.get(setting) or "false")
    except ValueError as error:
        raise BadSettings([FieldViolation(setting, str(error))]) from error
    return find(SearchOptions(may_fetch=False, allow_degraded=allow_degraded, last_run=last_run))


def _report_installed(path: Path, version: Version) -> None:
    """Print the details of the installed etcd binary. Warn if a coordinator would select a different binary."""
    from cloudless.etcd.binary_lookup import EtcdBinary, EtcdNotFound
    from cloudless.etcd.etcdutl import find_etcdutl
    from cloudless.etcd.version_policy import assess_version

    compatibility = assess_version(version)
    found = EtcdBinary(path, version, compatibility, "cache")
    _print_selection(found, ())
    try:
        find_etcdutl(found)
    except ToolMissing as error:
        click.echo(
            f"warning: backups will not work with this etcd installation: {error.message}\n  {error.hint}",
            err=True,
        )
    try:
        preferred = _find_local_etcd(_read_last_etcd_version(None))
    except EtcdNotFound:
        return click.echo(
            "Coordinators will not use the installed etcd binary. Result of the version check: "
            f"{compatibility.verdict.value}.",
            err=True,
        )
    if preferred.path.resolve() != path.resolve():
        click.echo(
            f"Coordinators on this host will use {preferred.path} (etcd {preferred.version}) by default. To use the "
            f"newly installed binary instead, set {_ETCD_BIN_VARIABLE}={path}",
            err=True,
        )


def _print_selection(found: EtcdBinary | None, refused: tuple[SkippedSource, ...]) -> None:
    from cloudless.cli.output.formats import show_plain
    from cloudless.etcd.search_output import format_lines, to_json_document

    options = click.get_current_context().ensure_object(Options)
    if options.output in ("json", "yaml"):
        return show_plain(options, to_json_document(found, refused))
    if options.output == "name":
        return click.echo(found.path) if found else None
    for line in format_lines(found, refused):
        click.echo(line)
