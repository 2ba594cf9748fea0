"""Build the archive that installs cloudless on a remote host.

The archive contains these files:

    install.sh           creates an environment beside the active one (see `cli.install.environments`)
    *.whl                cloudless, pip and the dependencies, as they are installed locally
    tested.txt           the library versions that the host should install (see `libraries`)
    client.txt           the versions that are installed locally
    pip.conf             the local package index settings, if there are any
    etcd.tar.gz          the etcd binaries, for coordinators
    restic.gz            the restic binary, for backups of volumes

A host with the same Python version and CPU architecture can use the wheels and does not need a package index.
An archive that is built on another system than Linux contains no native code, so the host downloads that.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import platform
import sys
import tarfile
import tempfile
from collections.abc import Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from configparser import RawConfigParser
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cloudless.cli.install.environments import ENVIRONMENTS, NAME_PREFIX, STAGED
from cloudless.cli.machines.libraries import INSTALL_LIBRARIES, read_tested_versions
from cloudless.cli.machines.wheels import find_libraries, is_portable, write_own_wheel, write_wheel
from cloudless.cli.options.operating_system import is_linux
from cloudless.etcd.cache import PROGRAMS, SYSTEM_ROOT

PROGRAMS_DIR = "/opt/cloudless"
PROGRAM = f"{PROGRAMS_DIR}/bin/cloudless"
STAGED_DIR = f"{PROGRAMS_DIR}/{STAGED}"
ACTIVE_DIR = f'"$(dirname "$(dirname "$(readlink {PROGRAM} || echo {PROGRAM})")")"'
"""A shell expression for the directory of the active environment."""
TAKE_LOCK = f'if command -v flock >/dev/null; then exec 9<"$(dirname {PROGRAMS_DIR})"; flock 9; fi'
"""A shell command that waits for other installations, such as an earlier attempt whose connection broke."""
RESTIC_DIR = str(SYSTEM_ROOT.with_name("restic") / "uploaded")
"""A directory in the download cache, where coordinators and agents search for restic."""
WITH_ETCD = "+etcd"
_PACKING_THREADS = 4
_PIP_INDEX_SETTINGS = ("INDEX_URL", "EXTRA_INDEX_URL", "TRUSTED_HOST", "PROXY")
"""The pip settings that configure the package index. Local paths are omitted because they are useless on other hosts.
"""

PRINT_ENVIRONMENT_VERSION = """import os, sys
version = "%d.%d" % sys.version_info[:2]
if sys.version_info < (3, 11) or not os.path.isdir("%s/lib/python%s/site-packages" % (sys.prefix, version)):
    sys.exit(1)
print(version)"""
"""Python code that prints the minor version of a virtual environment, or fails if the environment is unusable.

After a distribution upgrade, the environment's interpreter can be a newer Python, which does not find the libraries.
"""

INSTALL_SCRIPT = rf"""
set -eu
umask 022
python=$1 like_here=$2 build=$3 rebuild=$4 activate=$5 dir={PROGRAMS_DIR}
cd "$(dirname "$0")"
{TAKE_LOCK}
if [ -e "$dir/bin" ] || [ -e "$dir/lib" ] || [ -e "$dir/build" ] &&
  [ ! -e "$dir/pyvenv.cfg" ] && [ ! -e "$dir/{ENVIRONMENTS}" ]; then
  echo "$dir already exists and is not a Python environment; move it elsewhere" >&2
  exit 1
fi
active={ACTIVE_DIR}
brought=$(ls pip-*.whl 2>/dev/null | head -n 1)
pip=${{brought:+$brought/pip}}
version() {{ "$1/bin/python" -c '{PRINT_ENVIRONMENT_VERSION}' 2>/dev/null; }}
has_build() {{
  [ "$rebuild" = no ] && found=$(cat "$1/build" 2>/dev/null) &&
    [ "${{found%{WITH_ETCD}}}" = "${{build%{WITH_ETCD}}}" ] && "$1/bin/cloudless" --version >/dev/null 2>&1
}}
# Debian's Python lacks the package that installs pip into a new environment, so run pip from its wheel.
venv() {{ rm -rf "${{new:?}}/bin"; "$1" -m venv ${{brought:+--without-pip}} "$new"; }}
create_environment() {{
  venv "$1"
  # In an environment, Python may not find its standard library through a symlink from another directory.
  version "$new" >/dev/null || venv "$(readlink -f "$1")"
  if ! minor=$(version "$new"); then
    echo "ERROR: $1 cannot create a working virtual environment in $dir" >&2
    exit 1
  fi
  # Link to python3.N instead of python3, so that the services survive a distribution upgrade that keeps the old Python.
  exact="$(sed -n 's/^home *= *//p' "$new/pyvenv.cfg")/python$minor"
  if [ -x "$exact" ]; then ln -sf "$exact" "$new/bin/python"; fi
}}
# This keeps the libraries that a user has added. Hard links are safe, because pip never modifies a file in place.
copy_libraries() {{
  libraries=lib/python$minor/site-packages
  copy() {{ rm -rf "${{new:?}}/$libraries"; cp "$1" "$active/$libraries" "$new/$libraries"; }}
  copy -al 2>/dev/null || copy -a
  # pip writes RECORD last. Remove packages without it, or pip would treat an interrupted installation as complete.
  for library in "$new/$libraries"/*.dist-info; do
    [ -e "$library/RECORD" ] || rm -rf "$library"
  done
  printf '#!/bin/sh\nexec %s -m pip "$@"\n' "$new/bin/python" >"$new/bin/pip"
  chmod 755 "$new/bin/pip"
}}
{INSTALL_LIBRARIES}
install_packages() {{
  install_libraries
  # Force the reinstallation, because a different build may have the same version.
  install --quiet --no-index --no-deps --force-reinstall ./cloudless-*.whl
  # pip would compile cloudless twice, and use only one core.
  "$new/bin/python" -m compileall -qq -j 0 "$new/lib/python$minor/site-packages" || true
  "$new/bin/cloudless" --version >/dev/null
}}
if has_build "$dir"; then
  new=$active
elif has_build {STAGED_DIR}; then
  new=$(readlink {STAGED_DIR})
else
  mkdir -p "$dir/{ENVIRONMENTS}"
  for other in "$dir/{ENVIRONMENTS}/{NAME_PREFIX}"*; do
    [ -e "$other/build" ] || rm -rf "$other"  # An earlier attempt was killed.
  done
  new=$(mktemp -d "$dir/{ENVIRONMENTS}/{NAME_PREFIX}XXXXXX")
  trap '[ -e "$new/build" ] || rm -rf "$new"' EXIT
  chmod 755 "$new"
  if [ "$rebuild" = no ] && version "$active" >/dev/null; then
    create_environment "$(readlink -f "$active/bin/python")"
    copy_libraries
  else
    create_environment "$python"
  fi
  install_packages
  sync -f "$new"  # A power cut after the switch must not leave empty files.
fi
if [ -e etcd.tar.gz ] && ! "$new/bin/cloudless" etcd show >log 2>&1; then
  # A binary for another CPU architecture is rejected. The coordinator then searches for etcd itself.
  "$new/bin/cloudless" etcd import etcd.tar.gz --sha256 "$(sha256sum etcd.tar.gz | cut -d ' ' -f 1)" >log 2>&1 || true
fi
if [ -e restic.gz ]; then
  restic={RESTIC_DIR}/restic
  is_no_downgrade() {{ {{ "$restic" version || true; "$restic.new" version; }} | cut -d ' ' -f 2 | sort -cV; }}
  store_restic() {{
    mkdir -p "${{restic%/*}}" && gzip -dc restic.gz >"$restic.new" && chmod 755 "$restic.new" &&
      "$restic.new" version && is_no_downgrade && mv "$restic.new" "$restic"
  }}
  # A host that cannot store or run this binary downloads restic when it is first needed.
  store_restic >log 2>&1 || rm -f "$restic.new" 2>/dev/null || true
fi
printf '%s\n' "$build" >"$new/build"
sync "$new/build" "$new"
ln -sfn "$new" {STAGED_DIR}
[ "$activate" = no ] || "$new/bin/python" -I -m cloudless.cli.install.environments
""".lstrip()


@dataclass(frozen=True, slots=True)
class Bundle:
    """An installation archive and its build ID. The build ID also records whether the archive includes etcd.

    `versioned_wheels` names the wheels that only the local minor version of Python can use.
    """

    archive: bytes
    build: str
    versioned_wheels: frozenset[str] = frozenset()

    def select_archive(self, python_version: tuple[int, int]) -> bytes:
        """Return the archive without the wheels that this Python version cannot install."""
        if python_version == sys.version_info[:2] or not self.versioned_wheels:
            return self.archive
        packed = io.BytesIO()
        with (
            tarfile.open(fileobj=io.BytesIO(self.archive)) as source,
            tarfile.open(fileobj=packed, mode="w", format=tarfile.GNU_FORMAT) as target,
        ):
            for member in source:
                if member.name.removeprefix("./") not in self.versioned_wheels:
                    target.addfile(member, source.extractfile(member))
        return packed.getvalue()

    def is_installed(self, build: str) -> bool:
        """Return whether a remote host already has this cloudless build installed."""
        return build in (self.build, f"{self.build}{WITH_ETCD}")


def make_bundle(environ: Mapping[str, str], etcd: Path | None, restic: Path | None) -> Bundle:
    """Build the installation archive. `etcd` and `restic` are the paths of the binaries to include, if any."""
    with tempfile.TemporaryDirectory() as name, ThreadPoolExecutor(_PACKING_THREADS) as pool:
        directory = Path(name)
        jobs: list[Future[Any]] = []
        if etcd is not None:
            jobs.append(pool.submit(_pack_etcd, directory / "etcd.tar.gz", etcd))
        if restic is not None:
            jobs.append(pool.submit(_pack_restic, directory / "restic.gz", restic))
        libraries = find_libraries()
        for library in libraries.values():
            if is_linux() or is_portable(library):
                jobs.append(pool.submit(write_wheel, directory, library))
        own_wheel = write_own_wheel(directory)
        (directory / "install.sh").write_text(INSTALL_SCRIPT)
        pins = sorted(f"{library.metadata['Name']}=={library.version}\n" for library in libraries.values())
        (directory / "client.txt").write_text("".join(pins))
        (directory / "tested.txt").write_text(read_tested_versions())
        if index := pip_settings(environ):
            (directory / "pip.conf").write_text(index)
        for job in jobs:
            job.result()
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w", format=tarfile.GNU_FORMAT) as archive:
            archive.add(directory, arcname=".", filter=_as_root)
        # The build ID ignores restic and the local libraries, because a different ID restarts the services.
        build = hashlib.sha256(own_wheel.read_bytes()).hexdigest()
        versioned = frozenset(wheel.name for wheel in directory.glob("*-cp3*-cp3*-*.whl"))
        return Bundle(packed.getvalue(), f"{build}{WITH_ETCD}" if etcd is not None else build, versioned)


def _pack_etcd(path: Path, etcd: Path) -> None:
    """Create an archive of the etcd binary and its companion tools.

    The tools are in the same directory as the binary, and backups need them.
    """
    with tarfile.open(path, "w:gz", compresslevel=1) as archive:
        for program in (etcd.resolve().with_name(name) for name in PROGRAMS):
            if program.is_file():
                archive.add(program, arcname=program.name)


def _pack_restic(path: Path, restic: Path) -> None:
    path.write_bytes(gzip.compress(restic.read_bytes(), compresslevel=1))


def pip_settings(environ: Mapping[str, str]) -> str:
    """Return a pip configuration file with the package index settings from the local environment."""
    settings = {name.lower().replace("_", "-"): environ.get(f"PIP_{name}", "") for name in _PIP_INDEX_SETTINGS}
    parser = RawConfigParser()
    parser["global"] = {name: value for name, value in settings.items() if value and "file:" not in value}
    output = io.StringIO()
    parser.write(output)
    return output.getvalue() if parser["global"] else ""


def matches_local_platform(version: tuple[int, int], machine: str, libc: str) -> bool:
    """Return whether a remote host has the same Python version, CPU architecture and libc as the local host."""
    local_libc = platform.libc_ver()[0] or "other"
    return is_linux() and (version, machine, libc) == (sys.version_info[:2], platform.machine(), local_libc)


def _as_root(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = "root"
    return entry
