"""The properties of a kind of stored record, and the etcd keys that follow from them."""

from __future__ import annotations

import functools
import re
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from typing import Any

PREFIX = "/cloudless/v1/"
"""The prefix of all watched keys. It contains the major version of the storage format."""

_PLACEHOLDER = re.compile(r"\{(\w*)(:d)?\}")


@dataclass(frozen=True)
class Declaration:
    """A kind of record. `name` identifies it in logs, quarantine reports and watch filters.

    `template` is the etcd key, relative to `PREFIX` unless it starts with `/`. A component `{field}` must equal that
    field of the record, `{field:d}` must also be a number, and `{}` is not stored in the record. `key_parts` computes
    the components if they are not plain fields.

    - `encrypted`: the fields that are encrypted with the cluster key (see `core.encrypted_fields`).
    - `label`: the text that binds a ciphertext to its place. It can refer to the etcd `key`, its components, the
      `record` and the value's version `number`. Changing it makes the stored values undecryptable.
    - `confidential`: watches never deliver the record. This is implied by `encrypted`.
    - `leased`: the record belongs to a running coordinator, so every restore discards it.
    - `host_bound`: the record describes the cluster's hosts, so a recovery on new hosts discards it.
    - `affects_workloads`: a change can alter the status of a workload, so it invalidates cached workloads.
    """

    name: str
    record_class: type[Any]
    template: str
    _: KW_ONLY
    key_parts: Callable[[Any], tuple[str, ...]] | None = None
    encrypted: tuple[str, ...] = ()
    label: str = "{key}"
    confidential: bool = False
    leased: bool = False
    host_bound: bool = False
    affects_workloads: bool = False

    @property
    def is_watchable(self) -> bool:
        return not (self.confidential or self.encrypted)

    @functools.cached_property
    def prefix(self) -> str:
        """The start of all keys of this kind. Other kinds can share it."""
        return self._format.partition("{")[0]

    def build_key(self, *parts: str | int) -> str:
        """The components must not contain `/`. Names that match `core.name_patterns` never do."""
        assert len(parts) == len(self._placeholders), f"wrong number of components for the key {self.template}"
        return self._format.format(*parts)

    def build_label(self, *parts: str, record: object = None, number: int = 0) -> str:
        return self.label.format(*parts, key=self.build_key(*parts), record=record, number=number)

    def parse_key(self, key: str) -> tuple[str, ...] | None:
        """Return the variable components of a key, or None if the key is of another kind."""
        match = self._pattern.fullmatch(key)
        return match.groups() if match else None

    def find_parts(self, record: object) -> tuple[str, ...] | None:
        """Return the key components of a record, or None if the record does not contain them."""
        if self.key_parts is not None:
            return self.key_parts(record)
        if "{}" in self.template:
            return None
        return tuple([str(getattr(record, field)) for field, _ in self._placeholders])

    @functools.cached_property
    def _placeholders(self) -> list[tuple[str, str]]:
        return _PLACEHOLDER.findall(self.template)

    @functools.cached_property
    def _format(self) -> str:
        return ("" if self.template.startswith("/") else PREFIX) + _PLACEHOLDER.sub("{}", self.template)

    @functools.cached_property
    def _pattern(self) -> re.Pattern[str]:
        groups = (r"(\d{1,19})" if is_number else "([^/]*)" for _, is_number in self._placeholders)
        return re.compile(self._format.format(*groups))
