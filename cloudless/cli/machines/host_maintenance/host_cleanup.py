"""Uninstall the services and the program of a retired host, and delete its data on request."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable
from pathlib import PurePosixPath

from cloudless.adapters.data_location.record import DUE_FILE, RECORD_FILE, STORE, STORE_ID, DataLocation
from cloudless.cli.install.service_paths import AGENT, Layout
from cloudless.cli.machines.cluster_hosts import read_directories, read_location
from cloudless.cli.machines.install_bundle import PROGRAM, PROGRAMS_DIR
from cloudless.cli.machines.remote_host import Machine
from cloudless.errors import Conflict
from cloudless.etcd.cache import SYSTEM_ROOT

_LAYOUT = Layout()
_CACHE_DIR = SYSTEM_ROOT.parent
_DELETE_DIRECTORIES = r"""
trap '' HUP PIPE
for dir; do
  [ -d "$dir" ] || continue
  if grep -F " $(readlink -f "$dir" | sed 's/ /\\040/g')/" /proc/mounts >&2; then
    echo "stop the tasks that use these mounts, and unmount them" >&2
    exit 1
  fi
done
# The certificates are deleted last, because a repeated command needs them to verify the host.
for dir; do
  [ -d "$dir" ] || continue
  if [ "$(stat -f -c %T "$dir/")" = btrfs ]; then  # rm cannot delete read-only snapshots.
    find "$dir/" -mindepth 1 -depth -type d -inum 256 -exec btrfs subvolume delete {} \; >/dev/null
  fi
  find "$dir/" -mindepth 1 -maxdepth 1 ! -name identity ! -name identity.pem -exec rm -rf {} +
done
for dir; do
  rm -rf "$dir/identity" "$dir/identity.pem"
  rmdir "$dir" 2>/dev/null || true  # It may be a mount point.
done
"""


def list_data_directories(machine: Machine, roles: Iterable[str]) -> list[str]:
    """Return the directories that contain the data and the keys of a host's services."""
    paths = {PurePosixPath(path) for role in roles for path in read_directories(machine, role)}
    return sorted(str(path) for path in paths if paths.isdisjoint(path.parents))


def require_deletable(directories: Iterable[str]) -> None:
    """Raise Conflict for a directory such as /srv, which other programs may use too."""
    for path in map(PurePosixPath, directories):
        if not path.is_absolute() or ".." in path.parts or "cloudless" not in str(path):
            raise Conflict(
                f"cannot delete the data directory {path}, because it may also contain the files of other programs",
                hint="omit --delete-data, and delete the data yourself afterward",
            )


def uninstall_service(machine: Machine, role: str) -> list[str]:
    """Uninstall a service if it is installed, and return the lines that the uninstaller printed."""
    # The output is collected on the host, so that a broken connection does not interrupt the uninstaller.
    script = (
        f"[ -e {_LAYOUT.unit_file(role)} ] || exit 0; trap '' HUP; PATH={PurePosixPath(PROGRAM).parent}:$PATH; "
        f'output=$(cloudless {role} uninstall --force 2>&1) || {{ echo "$output" >&2; exit 1; }}; echo "$output"'
    )
    return machine.run_script(script, f"uninstall the {role}").splitlines()


def remove_program(machine: Machine, data_directories: Iterable[str]) -> None:
    """Remove the installed program and its downloads, unless a service uses them or their directories contain data."""
    link = _LAYOUT.programs_dir / "cloudless"
    script = f"""set -- {shlex.join(data_directories)}
for dir; do case "$(readlink -f "$dir")/" in "$(readlink -f {PROGRAMS_DIR})"/*) exit 0 ;; esac; done
if [ -e {_LAYOUT.unit_file("agent")} ] || [ -e {_LAYOUT.unit_file("coordinator")} ]; then exit 0; fi
case "$(readlink {link})" in {PROGRAMS_DIR}/*) rm -f {link} ;; esac
rm -rf --one-file-system {PROGRAMS_DIR}
for dir; do case "$(readlink -f "$dir")/" in "$(readlink -f {_CACHE_DIR})"/*) exit 0 ;; esac; done
rm -rf --one-file-system {_CACHE_DIR} || true  # It may be a mount point."""
    machine.run_script(script, f"remove {PROGRAMS_DIR}")


def delete_data(machine: Machine, roles: Collection[str], directories: list[str]) -> None:
    """Delete the data and the settings of uninstalled services. The script finishes even if the connection breaks."""
    require_deletable(directories)
    files = [str(path) for role in roles for path in (_LAYOUT.settings_file(role), _LAYOUT.build_file(role))]
    location = read_location(machine) if AGENT in roles else DataLocation()
    machine.run_script(f"{build_deletion(directories, location)}rm -f {shlex.join(files)}", "delete the data")


def build_deletion(directories: list[str], location: DataLocation) -> str:
    """Return a script that deletes the directories, and all copies that `node move-data` has created."""
    before, after = [], []
    if location.disk:
        data_dir, content_dir = shlex.quote(location.data_dir), shlex.quote(str(location.content_dir))
        refusal = shlex.quote(f"the disk that contains {location.content_dir} is not mounted; mount it and try again")
        before += [
            f"if ! mountpoint -q {data_dir}; then",  # An uninstalled agent has not mounted it since the last boot.
            f"  {_build_store_test(location.disk, location.store_id)} || {{ echo {refusal} >&2; exit 1; }}",
            f"  mkdir -p {data_dir}",
            f"  mount --bind --make-private {content_dir} {data_dir}",
            "fi",
        ]
        after += [f"umount {data_dir}", f"rm -rf --one-file-system {data_dir}"]
    if location.old_copy and not location.old_disk:
        after.append(f"rm -rf --one-file-system {shlex.quote(location.old_copy)}")
    stores = (
        (location.old_disk, location.old_store_id),
        (location.target, location.target_id),
        (location.disk, location.store_id),
    )
    for disk, store_id in stores:
        if disk:
            after.append(f"! {_build_store_test(disk, store_id)} || rm -rf {shlex.quote(f'{disk}/{STORE}')}")
    if location.data_dir:
        after.append(f"rm -f {RECORD_FILE} {DUE_FILE}")
    return "\n".join((*before, f"set -- {shlex.join(directories)}{_DELETE_DIRECTORIES}", *after, ""))


def _build_store_test(disk: str, store_id: str) -> str:
    return shlex.join(["grep", "-qsx", store_id, f"{disk}/{STORE}/{STORE_ID}"])
