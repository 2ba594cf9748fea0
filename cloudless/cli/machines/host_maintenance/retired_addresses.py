"""Remove the address of a retired host from the settings and the CLI contexts of the remaining hosts.

A provider may give the address to another customer, and a list that names only retired hosts stops working once the
learned addresses have expired. No service is restarted: a running service already uses the learned addresses, from
which the cluster deletes a removed coordinator. Each file is replaced atomically, so the update can be repeated.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from cloudless.cli.install.service_paths import AGENT, COORDINATOR, Layout
from cloudless.cli.install.settings_file import quote
from cloudless.cli.machines.cluster_hosts import ClusterHost, ClusterHosts, read_setting
from cloudless.cli.machines.remote_host import Machine
from cloudless.client.operations.cluster.status import get_status
from cloudless.client.progress import report, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.cluster.seeds.addresses import join_address, split_address
from cloudless.core.cluster.seeds.seeds import parse_seed
from cloudless.core.text.environment import PREFIX
from cloudless.core.text.setting_parsers import ENROL_PORT
from cloudless.errors import CloudlessError

_LAYOUT = Layout()
_HOMES = "/root /home/*"
_CONTEXTS_FILE = ".config/cloudless/contexts.json"
# The script runs as the owner of the home directory, so that a user's symlink cannot redirect a write by root.
_REPLACE_LINES = """import os, re, sys, tempfile
directory, name, obsolete, added = sys.argv[1:]
owner = os.stat(directory)
if owner.st_uid != os.getuid():
    os.setgroups([])
    os.setgid(owner.st_gid)
    os.setuid(owner.st_uid)
path = os.path.realpath(os.path.join(directory, name))
with open(path, "rb") as file:
    kept = [line + b"\\n" for line in file.read().splitlines() if not re.match(obsolete.encode(), line)]
descriptor, temporary = tempfile.mkstemp(dir=os.path.dirname(path))
try:
    with open(descriptor, "wb") as file:
        file.write(b"".join(kept) + os.fsencode(added))
        file.flush()
        os.fchmod(descriptor, os.stat(path).st_mode)
        os.fsync(descriptor)
    os.replace(temporary, path)
except OSError as error:
    os.unlink(temporary)
    sys.exit(error.strerror)
os.fsync(os.open(os.path.dirname(path), os.O_RDONLY))"""


@dataclass(frozen=True, slots=True)
class AddressChange:
    """`retired` has the IP addresses and names of the retired host, and `remaining` the API address by coordinator."""

    retired: frozenset[str]
    remaining: Mapping[str, str]

    def replace_api_addresses(self, addresses: Iterable[str], own_id: str = "") -> list[str]:
        """Replace the retired host with the remaining coordinators other than `own_id`, if the list names it."""
        return self._replace(list(addresses), [address for name, address in self.remaining.items() if name != own_id])

    def replace_enrollment_addresses(self, addresses: Iterable[str]) -> list[str]:
        listed = list(addresses)
        ports = [parse_seed(address, ENROL_PORT).port for address in listed if self._is_retired(address)]
        hosts = [split_address(address)[0] for address in self.remaining.values()]
        return self._replace(listed, [join_address(host, port) for port in ports for host in hosts])

    def _replace(self, addresses: list[str], replacements: list[str]) -> list[str]:
        kept = [address for address in addresses if not self._is_retired(address)]
        return addresses if kept == addresses else list(dict.fromkeys([*kept, *replacements]))

    def _is_retired(self, address: str) -> bool:
        with suppress(ValueError):  # An invalid entry is left for its owner to correct.
            return parse_seed(address).host in self.retired
        return False


def remove_from_hosts(client: Client, hosts: ClusterHosts, retired: ClusterHost, others: list[ClusterHost]) -> None:
    """Update every other host, and warn about each one that cannot be updated.

    In a restored cluster, a stale host and the contexts that list it may belong to the original cluster.
    """
    status = get_status(client)
    remaining = {entry.record.id: entry.record.api_address for entry in status.coordinators if entry.record.api_address}
    own = remaining.pop(retired.ids.get(COORDINATOR, retired.name), "")
    aliases = {retired.name, retired.address, split_address(own)[0] if own else ""}
    in_use = {host.address for host in others} | {split_address(address)[0] for address in remaining.values()}
    change = AddressChange(frozenset(aliases - in_use - {""}), remaining)
    for host in others:
        if host.is_stale:
            continue
        try:
            machine = hosts.connect(host)
            changed = update_settings(machine, host, change)
            if not retired.is_stale:
                changed += update_contexts(machine, status.header.cluster_id, change)
        except CloudlessError as error:
            warn(
                f"host {host.name} may still list {retired.address or retired.name} as a coordinator: {error.message}. "
                f"In its /etc/cloudless/*.env and ~/{_CONTEXTS_FILE}, replace that address with "
                f"{', '.join(remaining.values())}"
            )
            continue
        if changed:
            report(f"removed the address of {retired.name} from {', '.join(changed)} on host {host.name}")


def update_settings(machine: Machine, host: ClusterHost, change: AddressChange) -> list[str]:
    """Update the settings of a host's services, and return the paths of the changed files."""
    changed = []
    for role, service_id in host.ids.items():
        if not (settings := _plan_settings(machine, role, service_id, change)):
            continue
        path = _LAYOUT.settings_file(role)
        obsolete = rf"\s*{PREFIX}({'|'.join(settings)})\s*="
        added = "".join(f"{PREFIX}{name}={quote(value)}\n" for name, value in settings.items() if value)
        _replace_lines(machine, str(path.parent), path.name, obsolete, added)
        changed.append(str(path))
    return changed


def update_contexts(machine: Machine, cluster_id: str, change: AddressChange) -> list[str]:
    """Update this cluster's contexts of all users of a host, and return the paths of the changed files."""
    changed = []
    for home, text in read_context_files(machine).items():
        if updated := _plan_contexts(text, cluster_id, change):
            _replace_lines(machine, home, _CONTEXTS_FILE, ".*", updated)
            changed.append(f"{home}/{_CONTEXTS_FILE}")
    return changed


def read_context_files(machine: Machine) -> dict[str, str]:
    """Return the text of each contexts file by home directory. A login banner may add invalid entries."""
    script = rf"""for home in {_HOMES}; do
  file=$home/{_CONTEXTS_FILE}
  if [ -f "$file" ]; then printf '\n%s\t' "$home"; head -c 100000 "$file" | tr -d '\r\n\t'; fi
done"""
    lines = (line.rpartition("\t") for line in machine.run_script(script, "list the logins").splitlines())
    return {home: text for home, _, text in lines}


def _plan_settings(machine: Machine, role: str, service_id: str, change: AddressChange) -> dict[str, str]:
    """Return the settings that must change, without their prefix. An empty value removes the setting."""
    name, own_id = ("COORDINATOR_ADDR", "") if role == AGENT else ("RAFT_JOIN_ADDR", service_id)
    settings = {}
    seeds = _read_list(machine, role, name)
    new_seeds = change.replace_api_addresses(seeds, own_id)
    if new_seeds != seeds and role == COORDINATOR:
        # A coordinator does not start if the list is shorter than BOOTSTRAP_EXPECT, which only a new cluster needs.
        settings = {name: ",".join(new_seeds), "BOOTSTRAP_EXPECT": ""}
    elif new_seeds != seeds and new_seeds:  # An agent does not start without an address.
        settings = {name: ",".join(new_seeds)}
    enrollment = _read_list(machine, role, "ENROL_AT")
    if (new_enrollment := change.replace_enrollment_addresses(enrollment)) != enrollment:
        settings["ENROL_AT"] = ",".join(new_enrollment)
    return settings


def _plan_contexts(text: str, cluster_id: str, change: AddressChange) -> str:
    """Return the new text of a contexts file, or "" if it needs no change or is damaged."""
    with suppress(ValueError, KeyError, TypeError, AttributeError):
        config = json.loads(text.encode())
        for context in config["contexts"].values():
            if context.get("cluster_id") != cluster_id:
                continue
            context["coordinators"] = change.replace_api_addresses(context["coordinators"]) or context["coordinators"]
            if "join_addresses" in context:
                context["join_addresses"] = change.replace_enrollment_addresses(context["join_addresses"])
        if config != json.loads(text.encode()):
            return json.dumps(config, indent=1) + "\n"
    return ""


def _read_list(machine: Machine, role: str, name: str) -> list[str]:
    return [entry.strip() for entry in read_setting(machine, role, name).split(",") if entry.strip()]


def _replace_lines(machine: Machine, directory: str, name: str, obsolete: str, added: str) -> None:
    """Delete the lines of a remote file that match the pattern `obsolete`, and append the text `added`."""
    assert machine.host is not None
    command = [machine.host.python.path, "-I", "-c", _REPLACE_LINES, directory, name, obsolete, added]
    machine.run_script(shlex.join(command), f"update {directory}/{name}")
