"""Parse the `volumes` section of a manifest.

A volume is a task's own directory, a claim in the namespace, a host path, a pushed folder or a network drive.
"""

from __future__ import annotations

import re

from cloudless.core.manifest.fields.value_types import TextMap
from cloudless.core.manifest.names import check_unique_name
from cloudless.core.model import Volume
from cloudless.core.model.storage.protection_limits import check_max_lag
from cloudless.core.name_patterns import PLAIN_NAME, PLAIN_NAME_DESCRIPTION
from cloudless.core.redaction import is_secret_name
from cloudless.core.tasks.network_drives import LOCAL, SLOT, find_flags
from cloudless.core.text.field_reader import Fields, quote

PATH_LENGTH_MAX = 4_096
OPTIONS_MAX = 32
_DOCKER_VOLUME_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,127}")
_DRIVER = re.compile(r"[A-Za-z0-9][A-Za-z0-9_./:-]{0,127}")
_OPTION = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,62}")
_LOCAL_OPTIONS = ("type", "device", "o")
_CREDENTIALS = re.compile(r"//[^/\s:@]*:[^/\s@]+@")
"""Matches `//user:password@host` in a URL."""
_IN_MEMORY = ("tmpfs", "ramfs")
_PROPAGATIONS = ("rprivate", "private", "rslave", "slave", "rshared", "shared")


DRIVER_OPTIONS = TextMap(
    _OPTION, "a string that contains only letters, digits, '_', '-' and '.'", OPTIONS_MAX, PATH_LENGTH_MAX, convert=True
)


def check_volume(volume: Volume, item: Fields, earlier: list[Volume]) -> None:
    """Validate the combination of fields in an entry of `volumes`. Names and mount paths must be unique."""
    check_unique_name(item, volume.name, [other.name for other in earlier], "volume")
    _check_drive(volume, item)
    _check_persistent(volume, item)
    _check_protection(volume, item)
    _check_folder(volume, item)
    _check_mount(volume, item)
    if volume.folder and any(
        volume.claim == other.claim != "" and other.folder not in ("", volume.folder) for other in earlier
    ):
        item.problems.add(
            item.at("folder"), f"another volume entry already copies a different folder into claim {volume.claim}"
        )
    if volume.mount_path and any(volume.mount_path == other.mount_path for other in earlier):
        item.problems.add(item.at("mountPath"), f"{quote(volume.mount_path)} is already used by another volume")
    if volume.host_path and volume.size_mb:
        message = "this field cannot be combined with `hostPath`, because only temporary volumes can have a size limit"
        item.problems.add(item.at("size"), message)


def _check_mount(volume: Volume, item: Fields) -> None:
    """Reject mount options that the type of volume does not support."""
    if volume.read_only and not (volume.host_path or volume.on_drive or volume.claim or volume.folder):
        message = "this read-only volume would always be empty; mount a named volume, an uploaded folder or `hostPath`"
        item.problems.add(item.at("readOnly"), message)
    if volume.sub_path and not volume.persistent and not volume.folder:
        message = (
            "`subPath` requires `persistent: true` or an uploaded folder; to mount a subdirectory from the node or "
            "from a network drive, specify the full path instead"
        )
        item.problems.add(item.at("subPath"), message)
    if volume.propagation and not volume.host_path:
        item.problems.add(
            item.at("propagation"),
            "mount propagation requires `hostPath`, because only a directory on the node can contain nested mounts",
        )


def _check_folder(volume: Volume, item: Fields) -> None:
    """Validate a volume whose content is a folder that a user uploaded to the cluster. The folder must either be
    mounted read-only or populate a volume claim.
    """
    if not volume.folder:
        return
    others = {
        "hostPath": volume.host_path,
        "driver": volume.driver,
        "volumeName": volume.volume_name,
        "size": volume.size_mb,
    }
    for other in (name for name, is_set in others.items() if is_set):
        item.problems.add(
            item.at(other),
            "this field cannot be combined with `folder`, because the uploaded folder provides the files",
        )
    if volume.persistent and not volume.claim:
        item.problems.add(
            item.at("folder"),
            "to copy a folder into a persistent volume, also set `claim` to the name of the volume",
        )
    if not volume.persistent and not volume.read_only:
        message = (
            "must be true, because an uploaded folder is mounted read-only; for a writable copy, set `persistent: "
            "true` and `claim`"
        )
        item.problems.add(item.at("readOnly"), message)


def _check_drive(volume: Volume, item: Fields) -> None:
    """Validate the network drive and volume driver settings of a volume."""
    drive, path = volume.network_drive, volume.host_path
    if drive and path != drive and not path.startswith(f"{drive}/"):
        message = f"must be the mount point of the network drive that contains `hostPath`, such as {path or '/mnt/nas'}"
        item.problems.add(item.at("networkDrive"), message)
    if volume.driver_options and not volume.driver:
        item.problems.add(item.at("driverOptions"), "requires driver")
    name = "driver" if volume.driver else "volumeName"
    if volume.driver or volume.volume_name:
        for other, is_set in (("hostPath", path), ("persistent", volume.persistent), ("size", volume.size_mb)):
            if is_set:
                item.problems.add(
                    item.at(other),
                    f"this field cannot be combined with {name}, because Docker manages the volume's data",
                )
    for option, value in volume.driver_options.items():
        option_names = (option, *(part.partition("=")[0].strip() for part in value.split(",") if "=" in part))
        if any(map(is_secret_name, option_names)) or _CREDENTIALS.search(value):
            message = (
                "this option appears to contain a password and is visible to all users; store the password in a "
                "secret and pass it with `driverOption`"
            )
            item.problems.add(item.at(f"driverOptions.{option}"), message)
    if volume.driver == LOCAL:
        _check_local(volume, item)


def _check_local(volume: Volume, item: Fields) -> None:
    """Validate the options of Docker's `local` volume driver. The options must refer to a network drive."""
    options, path = volume.driver_options, item.at("driverOptions")
    for name in sorted(options.keys() - set(_LOCAL_OPTIONS)):
        item.problems.add_unknown(path, name, _LOCAL_OPTIONS, "local driver option")
    kind, device = options.get("type", ""), options.get("device", "")
    if kind in _IN_MEMORY:
        item.problems.add(
            f"{path}.type",
            f"the file system type {kind} keeps data only in memory; for temporary data, remove `driver` and set "
            "`size` instead",
        )
    elif find_flags(volume) or kind == "none":
        message = (
            "these driver options would bind-mount a directory from the node; use `hostPath: "
            f"{device or '/mnt/nas'}` with `networkDrive` instead"
        )
        item.problems.add(path, message)
    elif not kind or not device:
        message = (
            "must include the driver options `type` and `device`, such as {type: nfs, device: ':/export', o: "
            "addr=10.0.0.9}"
        )
        item.problems.add(
            path, f"{message}; for a volume on a node's local disk, remove `driver` and set `persistent: true`"
        )


def _check_persistent(volume: Volume, item: Fields) -> None:
    """Validate the volume fields that depend on or conflict with the `persistent` field."""
    if volume.shared and not volume.persistent and not volume.on_drive:
        message = (
            "a shared volume requires `persistent`, `networkDrive` or `driver`; otherwise, the volume belongs to a "
            "single task"
        )
        item.problems.add(item.at("shared"), message)
    if volume.claim and not volume.persistent:
        item.problems.add(item.at("claim"), "requires `persistent: true`")
    if not volume.persistent:
        return
    if volume.host_path:
        message = "this field cannot be combined with `hostPath`, because a directory on the node is already persistent"
        item.problems.add(item.at("persistent"), message)
    if volume.size_mb:
        item.problems.add(
            item.at("size"),
            "this field cannot be combined with `persistent`, because persistent volumes do not support size limits "
            "yet",
        )
    if volume.name.isdecimal() and not volume.claim:
        item.problems.add(
            item.at("name"),
            "must contain a letter, because a numeric volume name could be confused with the replica index that is "
            "appended to it",
        )


def _check_protection(volume: Volume, item: Fields) -> None:
    if volume.protect is not None and not volume.persistent:
        item.problems.add(item.at("protect"), "requires `persistent: true`")
    if volume.protect is not None and (problem := check_max_lag(volume.protect)):
        item.problems.add(item.at("protect.maxLag"), problem)


def read_driver(fields: Fields, name: str) -> str:
    return _read_name(fields, name, _DRIVER, 'the name of a Docker volume driver ("local" or a volume plugin)')


def read_docker_volume_name(fields: Fields, name: str) -> str:
    description = "a Docker volume name that contains only letters, digits, '_', '-' and '.'"
    return _read_name(fields, name, _DOCKER_VOLUME_NAME, description)


def _read_name(fields: Fields, name: str, pattern: re.Pattern[str], description: str) -> str:
    value = fields.text(name)
    if value and not pattern.fullmatch(value.replace(SLOT, "0")):
        fields.problems.add(fields.at(name), f"must be {description}, not {quote(value)}")
        return ""
    return value


def read_plain_name(fields: Fields, name: str) -> str:
    value = fields.text(name)
    if value and not PLAIN_NAME.fullmatch(value):
        fields.problems.add(fields.at(name), f"must be {PLAIN_NAME_DESCRIPTION}, not {quote(value)}")
    return value


def read_sub_path(fields: Fields, name: str) -> str:
    value = fields.text(name, length_max=PATH_LENGTH_MAX)
    if value and any(part in ("", ".", "..") for part in value.split("/")):
        fields.problems.add(
            fields.at(name), f'must be a relative path within the volume, such as "conf/app", not {quote(value)}'
        )
    return value


def read_propagation(fields: Fields, name: str) -> str:
    """Parse the mount propagation mode. Return "" for Docker's default."""
    value = fields.text(name)
    if value and value not in _PROPAGATIONS:
        fields.problems.add(fields.at(name), f"must be one of {', '.join(_PROPAGATIONS)}, not {quote(value)}")
    return value if value in _PROPAGATIONS[1:] else ""


def read_mount_path(fields: Fields, name: str) -> str:
    return _read_path(fields, name, required=True)


def read_node_path(fields: Fields, name: str) -> str:
    return _read_path(fields, name, required=False)


def _read_path(fields: Fields, name: str, *, required: bool) -> str:
    value = fields.text(name, length_max=PATH_LENGTH_MAX)
    # metrics exporters mount the host's root directory
    if (not value and not required) or (name, value) == ("hostPath", "/"):
        return value
    parts = value.split("/")
    if not value or parts[0] or any(part in ("", ".", "..") for part in parts[1:]):
        fields.problems.add(fields.at(name), f'must be an absolute path like "/data", not {quote(value)}')
        return ""
    return value
