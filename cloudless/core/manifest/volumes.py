"""Read the volumes of a task: directories of its own, of its namespace or its node, pushed, or on a network drive."""

from __future__ import annotations

import re

from cloudless.core.keys import PLAIN_NAME, PLAIN_WORDS
from cloudless.core.manifest.names import read_part_name
from cloudless.core.model import Volume
from cloudless.core.redaction import is_secret_name
from cloudless.core.tasks.network_drives import LOCAL, SLOT, find_flags
from cloudless.core.text.fields import Fields, quote
from cloudless.core.text.quantities import parse_storage_mb

VOLUMES_MAX = 64
PATH_LENGTH_MAX = 4_096
OPTIONS_MAX = 32
_ENGINE_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,127}")
_DRIVER = re.compile(r"[A-Za-z0-9][A-Za-z0-9_./:-]{0,127}")
_OPTION = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,62}")
_LOCAL_OPTIONS = ("type", "device", "o")
_CREDENTIALS = re.compile(r"//[^/\s:@]*:[^/\s@]+@")
"""//user:password@host"""
_IN_MEMORY = ("tmpfs", "ramfs")
_PROPAGATIONS = ("rprivate", "private", "rslave", "slave", "rshared", "shared")


def read_volumes(fields: Fields) -> tuple[Volume, ...]:
    """Return the volumes; names and mount paths must differ."""
    volumes: list[Volume] = []
    names: set[str] = set()
    for item in fields.mappings("volumes", "name and mountPath", count_max=VOLUMES_MAX):
        folder, persistent = _read_plain_name(item, "folder"), item.flag("persistent", False)
        volume = Volume(
            name=read_part_name(item, names, "volume"),
            mount_path=_read_path(item, "mountPath", required=True),
            host_path=_read_path(item, "hostPath", required=False),
            read_only=item.flag("readOnly", bool(folder) and not persistent),
            size_mb=item.parsed("size", 0, parse_storage_mb),
            persistent=persistent,
            shared=item.flag("shared", False),
            network_drive=_read_path(item, "networkDrive", required=False),
            driver=_read_name(item, "driver", _DRIVER, "local, or the name of a volume plugin"),
            driver_options=item.text_map(
                "driverOptions",
                _OPTION,
                "letters, digits, '_', '-' and '.'",
                count_max=OPTIONS_MAX,
                length_max=PATH_LENGTH_MAX,
                convert=True,
            ),
            volume_name=_read_name(item, "volumeName", _ENGINE_NAME, "letters, digits, '_', '-' and '.'"),
            claim=_read_plain_name(item, "claim"),
            sub_path=_read_sub_path(item),
            no_copy=item.flag("noCopy", False),
            folder=folder,
            propagation=_read_propagation(item),
        )
        item.finish()
        _check_drive(volume, item)
        _check_persistent(volume, item)
        _check_folder(volume, item)
        _check_mount(volume, item)
        if volume.folder and any(volume.claim == one.claim != "" and one.folder not in ("", folder) for one in volumes):
            item.problems.add(item.at("folder"), f"the claim {volume.claim} is already filled from another folder")
        if volume.mount_path and any(volume.mount_path == other.mount_path for other in volumes):
            item.problems.add(item.at("mountPath"), f"{quote(volume.mount_path)} is already used by another volume")
        if volume.host_path and volume.size_mb:
            message = "cannot be combined with hostPath: only the task's own directories have a size limit"
            item.problems.add(item.at("size"), message)
        volumes.append(volume)
    return tuple(volumes)


def _check_mount(volume: Volume, item: Fields) -> None:
    """Refuse ways to mount it that this kind of volume does not have."""
    if volume.read_only and not (volume.host_path or volume.on_drive or volume.claim or volume.folder):
        message = "requires hostPath, claim or folder: a read-only empty directory would be useless"
        item.problems.add(item.at("readOnly"), message)
    if volume.sub_path and not volume.persistent and not volume.folder:
        message = "requires persistent or folder; of a directory of the node or a drive, name the whole path"
        item.problems.add(item.at("subPath"), message)
    if volume.propagation and not volume.host_path:
        item.problems.add(item.at("propagation"), "requires hostPath: other volumes have no mounts within them")


def _check_folder(volume: Volume, item: Fields) -> None:
    """Refuse a pushed folder that is neither only read nor fills a claim."""
    if not volume.folder:
        return
    others = {
        "hostPath": volume.host_path,
        "driver": volume.driver,
        "volumeName": volume.volume_name,
        "size": volume.size_mb,
    }
    for other in (name for name, is_set in others.items() if is_set):
        item.problems.add(item.at(other), "cannot be combined with folder: the cluster has the files")
    if volume.persistent and not volume.claim:
        item.problems.add(item.at("folder"), "with persistent requires claim: the name of the volume that it fills")
    if not volume.persistent and not volume.read_only:
        message = "must be true: to write to the files of a folder, set persistent: true and a claim"
        item.problems.add(item.at("readOnly"), message)


def _check_drive(volume: Volume, item: Fields) -> None:
    """Refuse a path that is not on the network drive that it is said to be on."""
    drive, path = volume.network_drive, volume.host_path
    if drive and path != drive and not path.startswith(f"{drive}/"):
        message = f"must be where nodes mount the drive that has hostPath, like {path or '/mnt/nas'}"
        item.problems.add(item.at("networkDrive"), message)
    if volume.driver_options and not volume.driver:
        item.problems.add(item.at("driverOptions"), "requires driver")
    name = "driver" if volume.driver else "volumeName"
    if volume.driver or volume.volume_name:
        for other, is_set in (("hostPath", path), ("persistent", volume.persistent), ("size", volume.size_mb)):
            if is_set:
                item.problems.add(item.at(other), f"cannot be combined with {name}: the Docker engine has the data")
    for option, value in volume.driver_options.items():
        words = (option, *(word.partition("=")[0].strip() for word in value.split(",") if "=" in word))
        if any(map(is_secret_name, words)) or _CREDENTIALS.search(value):
            message = "seems to hold a password, which everyone could read: put it into a secret with `driverOption`"
            item.problems.add(item.at(f"driverOptions.{option}"), message)
    if volume.driver == LOCAL:
        _check_local(volume, item)


def _check_local(volume: Volume, item: Fields) -> None:
    """Refuse what Docker's own driver does not know, and volumes of it that are on no network drive."""
    options, path = volume.driver_options, item.at("driverOptions")
    for name in sorted(options.keys() - set(_LOCAL_OPTIONS)):
        item.problems.add_unknown(path, name, _LOCAL_OPTIONS, "option of the driver local")
    kind, device = options.get("type", ""), options.get("device", "")
    if kind in _IN_MEMORY:
        item.problems.add(f"{path}.type", f"{kind} keeps nothing: leave out driver, and give the volume a size")
    elif find_flags(volume) or kind == "none":
        message = f"binds a directory of the node: write hostPath: {device or '/mnt/nas'} instead, and networkDrive"
        item.problems.add(path, message)
    elif not kind or not device:
        message = "needs type and device, like {type: nfs, device: ':/export', o: addr=10.0.0.9}"
        item.problems.add(path, f"{message}; for a volume on the disk of a node set persistent: true without driver")


def _check_persistent(volume: Volume, item: Fields) -> None:
    """Refuse what a volume that outlives its tasks cannot be."""
    if volume.shared and not volume.persistent and not volume.on_drive:
        message = "requires persistent, networkDrive or driver: other volumes belong to one task"
        item.problems.add(item.at("shared"), message)
    if volume.claim and not volume.persistent:
        item.problems.add(item.at("claim"), "requires persistent: true")
    if not volume.persistent:
        return
    if volume.host_path:
        message = "cannot be combined with hostPath: what is in a directory of the node stays there anyway"
        item.problems.add(item.at("persistent"), message)
    if volume.size_mb:
        item.problems.add(item.at("size"), "cannot be combined with persistent: such a volume has no size limit yet")
    if volume.name.isdecimal() and not volume.claim:
        item.problems.add(item.at("name"), "must have a letter: the name of a persistent volume ends with a number")


def _read_name(fields: Fields, name: str, pattern: re.Pattern[str], words: str) -> str:
    value = fields.text(name)
    if value and not pattern.fullmatch(value.replace(SLOT, "0")):
        fields.problems.add(fields.at(name), f"must be {words}, not {quote(value)}")
        return ""
    return value


def _read_plain_name(fields: Fields, name: str) -> str:
    value = fields.text(name)
    if value and not PLAIN_NAME.fullmatch(value):
        fields.problems.add(fields.at(name), f"must be {PLAIN_WORDS}, not {quote(value)}")
    return value


def _read_sub_path(fields: Fields) -> str:
    value = fields.text("subPath", length_max=PATH_LENGTH_MAX)
    if value and any(part in ("", ".", "..") for part in value.split("/")):
        fields.problems.add(
            fields.at("subPath"), f'must be a path within the volume like "conf/app", not {quote(value)}'
        )
    return value


def _read_propagation(fields: Fields) -> str:
    """Return how mounts within it are passed on, "" for Docker's default."""
    value = fields.text("propagation")
    if value and value not in _PROPAGATIONS:
        fields.problems.add(fields.at("propagation"), f"must be one of {', '.join(_PROPAGATIONS)}, not {quote(value)}")
    return value if value in _PROPAGATIONS[1:] else ""


def _read_path(fields: Fields, name: str, *, required: bool) -> str:
    value = fields.text(name, length_max=PATH_LENGTH_MAX)
    if (not value and not required) or (name, value) == ("hostPath", "/"):  # exporters of metrics mount all of it
        return value
    parts = value.split("/")
    if not value or parts[0] or any(part in ("", ".", "..") for part in parts[1:]):
        fields.problems.add(fields.at(name), f'must be an absolute path like "/data", not {quote(value)}')
        return ""
    return value
