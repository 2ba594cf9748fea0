"""Check what an agent says of its node: nothing it says may be too large to be kept by all, or hold what cannot be."""

from __future__ import annotations

import dataclasses

from cloudless.core import keys
from cloudless.core.model import HeldVolume, NodeInfo, NodeNetwork
from cloudless.core.volumes.names import NODE_TRASH_MAX, NODE_VOLUMES_MAX, is_valid_name
from cloudless.errors import InvalidSpec, Problem

LABELS_MAX = 64
LABEL_LENGTH_MAX = 253
TEXT_LENGTH_MAX = 1_024
"""Of any text that an agent says of its machine; the record of each is held by every coordinator."""
WORDS_MAX = 128
DEVICES_MAX = 256
NETWORK_ITEMS_MAX = 32


def _is_sound(held: HeldVolume) -> bool:
    return is_valid_name(held.name) and all(map(keys.NAME_PATTERN.fullmatch, (held.id, held.namespace)))


def check_info(info: NodeInfo) -> None:
    """Raise InvalidSpec with all that is wrong."""
    problems = []
    if not keys.NAME_PATTERN.fullmatch(info.id):
        problems.append(Problem("info.id", "must be 1 to 63 of a-z, 0-9, '-' and '.'"))
    amounts = info.capacity
    if min(amounts.cpu_millicores, amounts.memory_mb, amounts.storage_mb, amounts.bandwidth_mbps, amounts.gpus) < 0:
        problems.append(Problem("info.capacity", "must not be negative"))
    if len(info.labels) > LABELS_MAX:
        problems.append(Problem("info.labels", f"has {len(info.labels)} labels; at most {LABELS_MAX}"))
    elif any(max(len(name), len(value)) > LABEL_LENGTH_MAX for name, value in info.labels.items()):
        problems.append(Problem("info.labels", f"name and value have at most {LABEL_LENGTH_MAX} characters"))
    for field in dataclasses.fields(info):
        value = getattr(info, field.name)
        if isinstance(value, str) and len(value) > TEXT_LENGTH_MAX:
            problems.append(Problem(f"info.{field.name}", f"at most {TEXT_LENGTH_MAX} characters"))
    if len(info.volumes) > NODE_VOLUMES_MAX:
        problems.append(Problem("info.volumes", f"has {len(info.volumes)} volumes; at most {NODE_VOLUMES_MAX}"))
    elif not all(map(_is_sound, info.volumes)):
        problems.append(Problem("info.volumes", "must each have an id, a namespace and the name of a volume"))
    if len(info.trash) > NODE_TRASH_MAX:
        problems.append(Problem("info.trash", f"has {len(info.trash)} volumes; at most {NODE_TRASH_MAX}"))
    elif not all(_is_sound(entry.volume) and len(entry.purge_reason) <= LABEL_LENGTH_MAX for entry in info.trash):
        problem = f"must each name a volume, with a reason of at most {LABEL_LENGTH_MAX} characters"
        problems.append(Problem("info.trash", problem))
    words = (*info.executors, *info.capabilities, *info.unable, *info.unable.values())
    if len(words) > WORDS_MAX or any(len(word) > TEXT_LENGTH_MAX for word in words):
        problem = f"executors and abilities: at most {WORDS_MAX}, of {TEXT_LENGTH_MAX} characters each"
        problems.append(Problem("info.capabilities", problem))
    if len(info.devices) > DEVICES_MAX or any(len(path) > LABEL_LENGTH_MAX for path in info.devices):
        problem = f"at most {DEVICES_MAX}, of {LABEL_LENGTH_MAX} characters each"
        problems.append(Problem("info.devices", problem))
    if problems:
        raise InvalidSpec(problems)


def shorten_network(told: NodeNetwork) -> NodeNetwork:
    """Return it within the limits. It quotes other programs, and too many words of theirs must not cost the session."""
    port_faults = sorted(told.port_faults.items())[:NETWORK_ITEMS_MAX]
    return dataclasses.replace(
        told,
        kernel_fault=told.kernel_fault[:TEXT_LENGTH_MAX],
        names_fault=told.names_fault[:TEXT_LENGTH_MAX],
        proxy_fault=told.proxy_fault[:TEXT_LENGTH_MAX],
        port_faults={port[:LABEL_LENGTH_MAX]: fault[:TEXT_LENGTH_MAX] for port, fault in port_faults},
        firewall_cures=_keep_whole(told.firewall_cures),
        addresses=_keep_whole(told.addresses),
    )


def _keep_whole(texts: tuple[str, ...]) -> tuple[str, ...]:
    """Half a command or address is worse than none."""
    return tuple(text for text in texts[:NETWORK_ITEMS_MAX] if len(text) <= TEXT_LENGTH_MAX)
