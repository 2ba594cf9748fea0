"""`etcd show|fetch|import`: the etcd program that a coordinator on this machine runs, and where it comes from."""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from typing import TYPE_CHECKING

import click

from cloudless.cli.lazy import LazyGroup
from cloudless.cli.options.global_options import Command
from cloudless.cli.options.values import Options
from cloudless.errors import BadSettings, EtcdRefused, InvalidSpec, Problem, ToolMissing

if TYPE_CHECKING:
    from etcd.find import Found, Refusal
    from etcd.gate import Version

_OWN = "CLOUDLESS_ETCD_BIN"


@click.group(cls=LazyGroup)
def etcd() -> None:
    """Show, fetch or import the etcd program that a coordinator on this machine runs."""


@etcd.command("show", cls=Command)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path),
    envvar="CLOUDLESS_DATA_DIR",
    show_envvar=True,
    help="The coordinator's data directory: its data decide, too. Default: /var/lib/cloudless",
)
def show(data_dir: Path | None) -> None:
    """Show which etcd would run here, and why others are passed over. Nothing is downloaded."""
    from etcd.find import EtcdNotFound

    try:
        found = _find_here(_last_run(data_dir))
    except EtcdNotFound as error:
        _print(None, error.refused)
        raise EtcdRefused("this machine has no fit etcd", hint=error.hint) from error
    _print(found, found.refused)


@etcd.command("fetch", cls=Command)
@click.option(
    "--version",
    "wanted",
    metavar="VERSION",
    help="An official release, such as 3.6.14. Default: the best for this machine and its data",
)
def fetch(wanted: str | None) -> None:
    """Download an etcd: an official release, or on Debian a newer package. Both are verified.

    What root fetches serves all users. HTTPS_PROXY names a proxy, CLOUDLESS_ETCD_RELEASE_URL a mirror of the releases.
    """
    from etcd import cache
    from etcd.fetch import FetchFailed
    from etcd.find import Search, find
    from etcd.gate import Version
    from etcd.progress import reporting
    from etcd.release import fetch_chosen

    environ = {name: value for name, value in os.environ.items() if name != _OWN}
    with reporting() as report:
        if wanted is None:
            search = Search(force_fetch=True, last_run=_last_run(None), environ=environ, report=report)
            found = find(search)
            return _tell(found.path, found.version)
        try:
            version = Version.parse(wanted)
        except ValueError as error:
            raise InvalidSpec([Problem("--version", f"{wanted!r} is no version of etcd, such as 3.5.33")]) from error
        try:
            path, version = fetch_chosen(cache.root_to_write(environ), environ, version=version, report=report)
        except (FetchFailed, cache.CacheUnavailable) as error:
            raise EtcdRefused(
                f"etcd {version} cannot be fetched: {error}",
                hint="`cloudless etcd import FILE` takes an archive that you downloaded yourself",
            ) from error
    _tell(path, version)


@etcd.command("import", cls=Command)
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option("--sha256", default="", metavar="SUM", help="Its checksum; not needed for official releases known here.")
def import_(file: Path, sha256: str) -> None:
    """Take an etcd from FILE, a release archive or the program itself: for machines without internet."""
    from etcd import cache
    from etcd.fetch import FetchFailed
    from etcd.release import UnknownBuild, import_file

    try:
        path, version = import_file(cache.root_to_write(os.environ), file, sha256)
    except UnknownBuild as error:
        admitting = shlex.join(["cloudless", "etcd", "import", str(file), "--sha256", error.sha256])
        raise EtcdRefused(
            str(error),
            hint="compare that with SHA256SUMS beside the download. If you trust where the file is from, such as your "
            f"distribution: {admitting}",
        ) from error
    except (FetchFailed, cache.CacheUnavailable) as error:
        raise EtcdRefused(
            str(error), hint="the archives, each with its checksum: https://github.com/etcd-io/etcd/releases"
        ) from error
    _tell(path, version)


def _last_run(data_dir: Path | None) -> Version | None:
    """Return the etcd that the data here ran on last, None without data or the right to read them."""
    from cloudless.adapters.etcd_process.marker import Marker
    from cloudless.settings import COORDINATOR_DATA_DIR
    from etcd.gate import Version

    folder = data_dir or Path(os.environ.get("CLOUDLESS_DATA_DIR") or COORDINATOR_DATA_DIR)
    try:
        noted = Marker.read(folder / "member.json").last_etcd_version
    except OSError:
        return None
    return Version.parse(noted) if noted else None


def _find_here(last_run: Version | None) -> Found:
    from cloudless.core.text.settings import read_boolean
    from etcd.find import Search, find

    setting = "CLOUDLESS_ALLOW_DEGRADED_ETCD"
    try:
        allow_degraded = read_boolean(os.environ.get(setting) or "false")
    except ValueError as error:
        raise BadSettings([Problem(setting, str(error))]) from error
    return find(Search(may_fetch=False, allow_degraded=allow_degraded, last_run=last_run))


def _tell(path: Path, version: Version) -> None:
    """Print what is there now, and which other one goes before it."""
    from etcd.find import EtcdNotFound, Found
    from etcd.gate import judge
    from etcd.tools import find_etcdutl

    judgement = judge(version)
    found = Found(path, version, judgement, "cache")
    _print(found, ())
    try:
        find_etcdutl(found)
    except ToolMissing as error:
        click.echo(f"warning: with it a coordinator makes no backups: {error.message}\n  {error.hint}", err=True)
    try:
        first = _find_here(_last_run(None))
    except EtcdNotFound:
        return click.echo(f"It is {judgement.verdict.value}: a coordinator would not run it.", err=True)
    if first.path.resolve() != path.resolve():
        click.echo(f"A coordinator would run {first.path} ({first.version}), unless {_OWN}={path} is set.", err=True)


def _print(found: Found | None, refused: tuple[Refusal, ...]) -> None:
    from cloudless.cli.output.formats import show_plain
    from etcd.show import as_document, as_lines

    options = click.get_current_context().ensure_object(Options)
    if options.output in ("json", "yaml"):
        return show_plain(options, as_document(found, refused))
    if options.output == "name":
        return click.echo(found.path) if found else None
    for line in as_lines(found, refused):
        click.echo(line)
