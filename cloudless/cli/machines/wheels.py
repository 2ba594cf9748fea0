"""Build Python wheels from locally installed packages. A remote host can install the wheels without access to a package
index.

A wheel is a zip archive of the files that pip installed and recorded. For an editable installation, the files are taken
from the source tree. Libraries that pip did not install, such as distribution packages, are omitted, and the remote
host must download them from an index.
"""

from __future__ import annotations

import base64
import hashlib
import re
import zipfile
from collections.abc import Iterator
from fnmatch import fnmatch
from glob import glob
from importlib.metadata import Distribution, PackageNotFoundError, distribution
from pathlib import Path

import cloudless
from cloudless import __version__
from cloudless.errors import StartupError

OWN = "cloudless"
_INSTALLER_FILES = {"RECORD", "INSTALLER", "REQUESTED", "direct_url.json"}
_NAME = re.compile(r"[A-Za-z0-9][\w.-]*")
_ANY_PYTHON = "Wheel-Version: 1.0\nGenerator: cloudless\nRoot-Is-Purelib: true\nTag: py3-none-any\n"

Files = dict[str, bytes]
"""The contents of a wheel, keyed by path."""


def find_libraries() -> dict[str, Distribution]:
    """Return the installed libraries that cloudless depends on, keyed by name.

    The result excludes cloudless itself and its extras.
    """
    libraries: dict[str, Distribution] = {}
    pending = list(_list_requirements(_own_distribution()))
    while pending:
        name = pending.pop()
        if name in libraries:
            continue
        try:
            libraries[name] = distribution(name)
        except PackageNotFoundError:  # The dependency is required only for another Python version or platform.
            continue
        pending += _list_requirements(libraries[name])
    return libraries


def write_own_wheel(directory: Path) -> Path:
    """Build a wheel of the running cloudless installation."""
    package = _own_distribution()
    files = _recorded_files(package)
    if f"{OWN}/__init__.py" not in files or not _is_complete(files):
        files = _source_files(package)
    return _write(directory, OWN, __version__, files)


def write_wheel(directory: Path, library: Distribution) -> Path | None:
    """Build a wheel of an installed library. Returns None if the library has no complete file list."""
    files = _recorded_files(library)
    if not _is_complete(files):
        return None
    return _write(directory, library.metadata["Name"], library.version, files)


def is_portable(library: Distribution) -> bool:
    """Return whether a library was installed from a wheel that works on every operating system."""
    return _tag(library.read_text("WHEEL") or "").endswith("-any")


def _own_distribution() -> Distribution:
    try:
        return distribution(OWN)
    except PackageNotFoundError as error:
        raise StartupError(
            "cloudless is not installed as a Python package on this machine", hint="install it with pip first"
        ) from error


def _list_requirements(library: Distribution) -> Iterator[str]:
    for line in library.requires or ():
        requirement, _, condition = line.partition(";")
        if "extra" not in condition and (name := _NAME.match(requirement)):
            yield _normalize(name[0])


def _normalize(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def _is_complete(files: Files) -> bool:
    """Return whether a Python package was installed from a wheel. Other installers record incomplete file lists."""
    return any(path.endswith(".dist-info/WHEEL") for path in files)


def _recorded_files(library: Distribution) -> Files:
    """Return the files that pip installed in site-packages for a library.

    Scripts are omitted, because pip recreates them from the entry points.
    """
    files = {}
    for path in library.files or ():
        if path.parts[0] == ".." or path.is_absolute() or "__pycache__" in path.parts:
            continue
        if path.parent.suffix == ".dist-info" and path.name in _INSTALLER_FILES:
            continue
        real = Path(str(library.locate_file(path)))
        if real.is_file():
            files[path.as_posix()] = real.read_bytes()
    return files


def _source_files(own: Distribution) -> Files:
    root, files = Path(cloudless.__file__).parents[1], {}
    # glob follows the symlinks to the folders examples/ and etcd/.
    for name in sorted(glob(f"{OWN}/**", root_dir=root, recursive=True)):
        if fnmatch(name, f"{OWN}/examples/*/*"):
            continue  # A Compose example that was deployed from the checkout can contain generated keys.
        if (root / name).is_file() and "__pycache__" not in name:
            files[name] = (root / name).read_bytes()
    info = f"{OWN}-{__version__}.dist-info"
    metadata = own.read_text("METADATA") or own.read_text("PKG-INFO") or ""
    # The installed metadata may be older than the source tree.
    files[f"{info}/METADATA"] = re.sub(r"(?m)^Version: .*$", f"Version: {__version__}", metadata, count=1).encode()
    files[f"{info}/entry_points.txt"] = (own.read_text("entry_points.txt") or "").encode()
    files[f"{info}/WHEEL"] = _ANY_PYTHON.encode()
    return files


def _write(directory: Path, name: str, version: str, files: Files) -> Path:
    info = next(path.partition("/")[0] for path in files if path.endswith(".dist-info/WHEEL"))
    path = directory / f"{re.sub(r'[-_.]+', '_', name)}-{version}-{_tag(files[f'{info}/WHEEL'].decode())}.whl"
    record = [f"{member},sha256={_digest(data)},{len(data)}" for member, data in files.items()]
    with zipfile.ZipFile(path, "w") as wheel:
        for member, data in files.items():
            wheel.writestr(_entry(member), data, compresslevel=1)
        wheel.writestr(_entry(f"{info}/RECORD"), "\n".join([*record, f"{info}/RECORD,,", ""]))
    return path


def _entry(path: str) -> zipfile.ZipInfo:
    """Create a zip entry with a fixed timestamp, so that the wheel is reproducible."""
    entry = zipfile.ZipInfo(path)
    entry.compress_type = zipfile.ZIP_DEFLATED
    entry.external_attr = 0o644 << 16
    return entry


def _tag(wheel_file: str) -> str:
    """Return the compatibility tag for a wheel's file name, such as `cp311-cp311-manylinux_2_28_x86_64`."""
    tags = [line.removeprefix("Tag:").strip().split("-") for line in wheel_file.splitlines() if line.startswith("Tag:")]
    return "-".join(".".join(dict.fromkeys(column)) for column in zip(*tags, strict=True))


def _digest(data: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")
