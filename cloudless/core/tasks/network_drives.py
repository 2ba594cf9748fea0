"""Determine where a volume on a network drive stores its data and whether it allows concurrent writers.

::

    hostPath below networkDrive    a directory on a drive that the nodes mount themselves
    driver, driverOptions          a volume that the Docker engine mounts, under a name generated here
    volumeName                     an existing Docker volume with this name

Any node that can access the drive can run the task. A node advertises this access as a feature (`list_features`).
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from dataclasses import replace

from cloudless.core.model import SecretUse, TaskSpec, Volume, WorkloadSpec

SLOT = "$(CLOUDLESS_SLOT)"
"""Placeholder for the task's slot number in the fields that specify a volume's location."""
LOCAL = "local"
"""Docker's built-in volume driver, which mounts the source that its options specify."""
MOUNT, DRIVER = "mount:", "volume-driver:"
"""Feature name prefixes for a network drive that the node has mounted and a volume driver that its engine has."""

_BIND_FLAGS = frozenset("bind rbind move remount shared rshared slave rslave private rprivate unbindable".split())

DataLocation = tuple[str, str]


def is_single_writer(volume: Volume) -> bool:
    """Return whether the volume is on a network drive and allows only one writer at a time."""
    return volume.on_drive and not volume.shared and not volume.read_only


def fill_slot(volume: Volume, slot: int) -> Volume:
    """Return a copy of a volume spec in which `$(CLOUDLESS_SLOT)` is replaced with the replica index `slot`."""
    number = str(slot)
    return replace(
        volume,
        host_path=volume.host_path.replace(SLOT, number),
        volume_name=volume.volume_name.replace(SLOT, number),
        driver_options={name: value.replace(SLOT, number) for name, value in volume.driver_options.items()},
    )


def list_locations(volume: Volume, slot: int) -> frozenset[DataLocation]:
    """Return the identifiers of a volume's storage location, such as its host path, device or Docker volume name.

    Two volumes that share any identifier may refer to the same data, even if they differ otherwise.
    """
    filled = fill_slot(volume, slot)
    locations = {
        "path": filled.host_path,
        "device": filled.driver_options.get("device", ""),
        "volume": filled.volume_name,
        "slot": "" if volume.shared else f"{volume.name}.{slot}",
    }
    return frozenset((kind, name) for kind, name in locations.items() if name)


def find_exclusive_locations(spec: WorkloadSpec | TaskSpec, slot: int) -> frozenset[DataLocation]:
    """Return the network drive locations that require exclusive write access for a given replica.

    Only locations that can be determined from the spec are included.
    """
    return frozenset(
        place for volume in spec.volumes if is_single_writer(volume) for place in list_locations(volume, slot)
    )


def build_volume_prefix(namespace: str, workload: str, volume: Volume) -> str:
    """Return the part of a generated Docker volume name that does not depend on the replica or the options."""
    return f"cloudless_{namespace}_{workload}.{volume.name}"


def docker_volume_name(namespace: str, workload: str, volume: Volume, slot: int, secrets: Iterable[SecretUse]) -> str:
    """Return the name of the Docker volume through which the replica with index `slot` mounts a network drive.

    Docker keeps the options with which a volume was first created. The options of the `local` driver only describe how
    to mount the data, so different options produce a different name. A plugin may store data by volume name, so for
    plugins the name does not depend on the options.
    """
    if volume.volume_name:
        return fill_slot(volume, slot).volume_name
    name = build_volume_prefix(namespace, workload, volume) + ("" if volume.shared else f".{slot}")
    if volume.driver != LOCAL:
        return name
    options = sorted(fill_slot(volume, slot).driver_options.items())
    added = sorted((use.driver_option, use.name, use.version_id) for use in secrets if is_driver_secret(use, volume))
    return f"{name}_{hashlib.blake2b(repr((options, added)).encode(), digest_size=5).hexdigest()}"


def is_driver_secret(use: SecretUse, volume: Volume) -> bool:
    """Return whether the secret reference `use` supplies the value of a Docker volume driver option of `volume`."""
    return use.driver_option.partition(".")[0] == volume.name


def find_flags(volume: Volume) -> tuple[str, ...]:
    """Return the bind mount flags in a volume's `o` driver option.

    These flags would expose a directory of the node, regardless of the mount type.
    """
    flags = volume.driver_options.get("o", "").split(",")
    return tuple(flag for flag in flags if flag.strip().lower() in _BIND_FLAGS)


def list_features(spec: WorkloadSpec | TaskSpec) -> tuple[str, ...]:
    """Return the node features that are required to mount a workload's network drives."""
    mounts = {MOUNT + volume.network_drive for volume in spec.volumes if volume.network_drive}
    # An existing Docker volume may use any driver.
    drivers = {DRIVER + (volume.driver or LOCAL) for volume in spec.volumes if volume.driver or volume.volume_name}
    return tuple(sorted(mounts | drivers))


def describe_feature(name: str) -> str:
    """Return the message that explains why a node cannot mount a network drive. Return "" for any other feature."""
    if name.startswith(MOUNT):
        return f"cannot reach the network drive {name.removeprefix(MOUNT)}, which is not mounted"
    if name.startswith(DRIVER):
        return f"cannot mount volumes that use the driver {name.removeprefix(DRIVER)}"
    return ""
