"""The entries of the list that the safeguards produce."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class RiskKind(StrEnum):
    """The kinds of change that `--accept` takes."""

    EMPTY_VALUE = "empty-value"
    PASSWORD = "password"
    SECRET = "secret"
    OVERRIDE_FILE = "override-file"
    DATABASE_VERSION = "database-version"
    EMPTY_VOLUME = "empty-volume"
    CONCURRENT_RELEASE = "concurrent-release"
    OLDER_COMMIT = "older-commit"
    OTHER_PROJECT = "other-project"


@dataclass(frozen=True, slots=True)
class Risk:
    """A change that needs a confirmation. The texts never contain the value of a variable or secret.

    `remedy` says how to avoid the change or how to prepare for it. The caller adds how to accept it.
    """

    kind: RiskKind
    problem: str
    remedy: str
