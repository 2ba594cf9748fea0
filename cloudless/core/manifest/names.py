"""Parse and validate the names of workloads, labels, ports and volumes in a manifest."""

from __future__ import annotations

import re
from collections.abc import Iterable

from cloudless.core.manifest.fields.value_types import TEXT, Custom, TextMap
from cloudless.core.name_patterns import NAME_PATTERN, PLAIN_NAME, PLAIN_NAME_DESCRIPTION
from cloudless.core.text.field_reader import Fields, describe, quote
from cloudless.errors import FieldViolation, InvalidSpec

NAME_DESCRIPTION = "a name of 1 to 63 lowercase letters, digits, '-' or '.' that starts and ends with a letter or digit"
LABEL_LENGTH_MAX = 253
_LABEL_NAME = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._/-]{0,251}[A-Za-z0-9])?")
LABEL_DESCRIPTION = (
    "a string of 1 to 253 letters, digits, '-', '_', '.' or '/' that starts and ends with a letter or digit"
)
_DNS_LABEL = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?")
_DNS_REQUIREMENT = "must have a letter or digit on both sides of each '.' to be a valid DNS name"
ALIASES_MAX = 16
_ALIAS = re.compile(r"[A-Za-z0-9]([A-Za-z0-9_-]{0,61}[A-Za-z0-9])?")
_ALIAS_DESCRIPTION = "a name of 1 to 63 letters, digits, '-' or '_' that starts and ends with a letter or digit"
NETWORKS_MAX = 32
NETWORK_NAMES_MAX = 64
_NETWORK_NAME = re.compile(r"(?![0-9.]+$|localhost$)(?=.{1,253}$)[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*")
_NETWORK_NAME_DESCRIPTION = (
    "a host name of lowercase letters, digits, '-', '_' and '.', other than localhost or an IP address"
)
LINKS = TextMap(_NETWORK_NAME, _NETWORK_NAME_DESCRIPTION, NETWORK_NAMES_MAX, 253)
_ITEM_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?")
_ITEM_NAME_DESCRIPTION = (
    "a name of 1 to 32 lowercase letters, digits or '-' that starts and ends with a letter or digit"
)


def read_name(fields: Fields, name: str, default: str = "") -> str:
    """Parse and validate a name field in a manifest. The field is required if `default` is empty."""
    path = fields.at(name)
    value = fields.take(name)
    if value is None:
        if not default:
            fields.problems.add(path, "is missing")
        return default
    if not isinstance(value, str):
        fields.problems.add(path, f"must be a string, not {describe(value)}; put it in quotes")
    elif not NAME_PATTERN.fullmatch(value):
        fields.problems.add(path, f"must be {NAME_DESCRIPTION}, not {quote(value)}")
    else:
        return value
    return ""


def require_dns_name(namespace: str, name: str) -> None:
    """Raise InvalidSpec if the name or namespace of a new workload is not a valid DNS name.

    Existing workloads are exempt from this check.
    """
    named = (("metadata.namespace", namespace), ("metadata.name", name))
    if problems := [
        FieldViolation(path, _DNS_REQUIREMENT)
        for path, text in named
        if not all(map(_DNS_LABEL.fullmatch, text.split(".")))
    ]:
        raise InvalidSpec(problems)


def _read_item_name(fields: Fields, name: str) -> str:
    value = fields.text(name)
    if not _ITEM_NAME.fullmatch(value):
        fields.problems.add(fields.at(name), f"must be {_ITEM_NAME_DESCRIPTION}")
    return value


def check_unique_name(item: Fields, name: str, used_names: Iterable[str], kind: str) -> None:
    """Reject a list item whose name is already used. `kind` is "port" or "volume" and is used in the error message."""
    if name in used_names:
        item.problems.add(item.at("name"), f"{quote(name)} is already the name of another {kind}")


def read_aliases(fields: Fields, name: str) -> tuple[str, ...]:
    """Parse the workload's aliases and convert them to lowercase.

    Dots are not allowed, because such an alias could shadow a host name on the internet.
    """
    aliases = []
    for path, alias in fields.items(name, count_max=ALIASES_MAX):
        if not isinstance(alias, str) or not _ALIAS.fullmatch(alias):
            fields.problems.add(path, f"must be {_ALIAS_DESCRIPTION}, not {describe(alias)}")
        elif alias.isdigit() or alias.lower() == "localhost":
            fields.problems.add(
                path,
                f"the name {quote(alias)} cannot be an alias, because clients resolve it without querying "
                "DNS; choose another name",
            )
        else:
            aliases.append(alias.lower())
    return tuple(dict.fromkeys(aliases))


def is_alias(text: str) -> bool:
    """Return whether `text` is valid as an entry of `aliases`."""
    return _ALIAS.fullmatch(text) is not None and is_network_name(text.lower())


def is_network_name(text: str) -> bool:
    """Return whether `text` is valid as a name in `networkNames`."""
    return _NETWORK_NAME.fullmatch(text) is not None


def read_alias_name(fields: Fields, name: str) -> str:
    return _validate_network_name(fields, fields.at(name), fields.take(name))


def read_container_names(fields: Fields, name: str) -> tuple[str, ...]:
    items = fields.items(name, count_max=NETWORK_NAMES_MAX)
    return tuple(dict.fromkeys(_validate_network_name(fields, path, value) for path, value in items))


def read_links(fields: Fields, name: str) -> dict[str, str]:
    links = LINKS.read(fields, name)
    return {
        alias: _validate_network_name(fields, fields.at(f"{name}.{alias}"), target) for alias, target in links.items()
    }


def _validate_network_name(fields: Fields, path: str, value: object) -> str:
    if isinstance(value, str) and is_network_name(value):
        return value
    fields.problems.add(path, f"must be {_NETWORK_NAME_DESCRIPTION}, not {describe(value)}")
    return ""


def read_networks(fields: Fields, name: str) -> tuple[str, ...]:
    """Parse the names of the networks that the workload belongs to."""
    networks = []
    for path, network in fields.items(name, count_max=NETWORKS_MAX):
        if isinstance(network, str) and PLAIN_NAME.fullmatch(network):
            networks.append(network)
        else:
            fields.problems.add(path, f"must be {PLAIN_NAME_DESCRIPTION}, not {describe(network)}")
    return tuple(dict.fromkeys(networks))


def is_label_name(text: str) -> bool:
    """Return whether `text` is a valid label name or taint key."""
    return _LABEL_NAME.fullmatch(text) is not None


def read_label_name(fields: Fields, name: str, *, required: bool) -> str:
    """Parse a label name or a taint key. Return "" if the field is optional and omitted."""
    value = fields.text(name, length_max=LABEL_LENGTH_MAX)
    if (value or required) and not _LABEL_NAME.fullmatch(value):
        fields.problems.add(fields.at(name), f"must be {LABEL_DESCRIPTION}, not {describe(value)}")
    return value


def build_label_map(count_max: int, *, length_max: int = LABEL_LENGTH_MAX, sorts_keys: bool = True) -> TextMap:
    """Return the value type for a mapping of labels. Each label value may have at most `length_max` characters."""
    return TextMap(_LABEL_NAME, LABEL_DESCRIPTION, count_max, length_max, sorts_keys=sorts_keys)


NAME = Custom(read_name, TEXT)
"""The value type for the name of a workload or another object."""
ITEM_NAME = Custom(_read_item_name, TEXT)
"""The value type for the name of a port or a volume."""
