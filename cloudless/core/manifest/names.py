"""Read the names in a manifest: of workloads, labels, ports and volumes."""

from __future__ import annotations

import re

from cloudless.core.keys import NAME_PATTERN, PLAIN_NAME, PLAIN_WORDS
from cloudless.core.text.fields import Fields, describe, quote
from cloudless.errors import InvalidSpec, Problem

NAME_WORDS = "1 to 63 lower-case letters, digits, '-' or '.', beginning and ending with a letter or digit"
LABEL_LENGTH_MAX = 253
_LABEL_NAME = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._/-]{0,251}[A-Za-z0-9])?")
LABEL_WORDS = "1 to 253 letters, digits, '-', '_', '.' or '/', beginning and ending with a letter or digit"
_DNS_LABEL = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?")
_DNS_WORDS = "must have a letter or digit on both sides of each '.', or DNS could not find it"
ALIASES_MAX = 16
_ALIAS = re.compile(r"[A-Za-z0-9]([A-Za-z0-9_-]{0,61}[A-Za-z0-9])?")
_ALIAS_WORDS = "1 to 63 letters, digits, '-' or '_', beginning and ending with a letter or digit"
NETWORKS_MAX = 32
_PART_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?")
_PART_WORDS = "1 to 32 lower-case letters, digits or '-', beginning and ending with a letter or digit"


def read_name(fields: Fields, name: str, default: str) -> str:
    """Return the name of an object; without `default` it must be given."""
    path = fields.at(name)
    value = fields.take(name)
    if value is None:
        if not default:
            fields.problems.add(path, "is missing")
        return default
    if not isinstance(value, str):
        fields.problems.add(path, f"must be text, not {describe(value)}; write it in quotes")
    elif not NAME_PATTERN.fullmatch(value):
        fields.problems.add(path, f"must be {NAME_WORDS}, not {quote(value)}")
    else:
        return value
    return ""


def require_dns_name(namespace: str, name: str) -> None:
    """Refuse a new workload whose name nobody could ask for; those of before stay. Raises InvalidSpec."""
    named = (("metadata.namespace", namespace), ("metadata.name", name))
    if problems := [
        Problem(path, _DNS_WORDS) for path, text in named if not all(map(_DNS_LABEL.fullmatch, text.split(".")))
    ]:
        raise InvalidSpec(problems)


def read_part_name(fields: Fields, taken: set[str], kind: str) -> str:
    """Return the `name` of one port or volume (`kind`) among those whose names are `taken`, and add it to them."""
    name = fields.text("name")
    if not _PART_NAME.fullmatch(name):
        fields.problems.add(fields.at("name"), f"must be {_PART_WORDS}")
    if name in taken:
        fields.problems.add(fields.at("name"), f"{quote(name)} is already the name of another {kind}")
    taken.add(name)
    return name


def read_aliases(fields: Fields) -> tuple[str, ...]:
    """Return the workload's further names, in lower case. With a dot one could hide a host of the internet."""
    found = []
    for path, alias in fields.items("aliases", count_max=ALIASES_MAX):
        if not isinstance(alias, str) or not _ALIAS.fullmatch(alias):
            fields.problems.add(path, f"must be {_ALIAS_WORDS}, not {describe(alias)}")
        elif alias.isdigit() or alias.lower() == "localhost":
            fields.problems.add(path, f"{quote(alias)} is never asked of a name server; choose another name")
        else:
            found.append(alias.lower())
    return tuple(dict.fromkeys(found))


def read_networks(fields: Fields) -> tuple[str, ...]:
    """Return the networks that the workload is found in."""
    found = []
    for path, name in fields.items("networks", count_max=NETWORKS_MAX):
        if isinstance(name, str) and PLAIN_NAME.fullmatch(name):
            found.append(name)
        else:
            fields.problems.add(path, f"must be {PLAIN_WORDS}, not {describe(name)}")
    return tuple(dict.fromkeys(found))


def is_label_name(text: str) -> bool:
    """Return whether the text may be the name of a label, or of a taint."""
    return _LABEL_NAME.fullmatch(text) is not None


def read_label_name(fields: Fields, name: str, *, required: bool) -> str:
    """Return the name of a label, or of a taint; empty if it may be left out and is."""
    value = fields.text(name, length_max=LABEL_LENGTH_MAX)
    if (value or required) and not _LABEL_NAME.fullmatch(value):
        fields.problems.add(fields.at(name), f"must be {LABEL_WORDS}, not {describe(value)}")
    return value


def read_labels(fields: Fields, name: str, *, count_max: int, length_max: int = LABEL_LENGTH_MAX) -> dict[str, str]:
    """Return a mapping of label names to values of at most `length_max` characters."""
    return fields.text_map(name, _LABEL_NAME, LABEL_WORDS, count_max=count_max, length_max=length_max, convert=False)
