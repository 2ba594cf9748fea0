"""The entries of the list that the safeguards produce."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from cloudless.core.confirmation import build_unconfirmed_error
from cloudless.errors import Conflict, FieldViolation, InvalidSpec

RENAME_REMEDY = "if yours is a different project, rename it with -p or the `name` field in the Compose file"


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
    DETACHED_DATA = "detached-data"
    NEW_DIRECTORY = "new-directory"
    OTHER_PROJECT = "other-project"
    DELETED_FILES = "deleted-files"
    PUBLIC_DATABASE = "public-database"
    ROUTE_BYPASS = "route-bypass"
    CLOSED_PORT = "closed-port"
    UNQUOTED_VALUE = "unquoted-value"
    CLONED_DATA = "cloned-data"
    PARTIAL_ROLLBACK = "partial-rollback"


_ALWAYS_CONFIRMED = (RiskKind.SECRET, RiskKind.DETACHED_DATA, RiskKind.NEW_DIRECTORY, RiskKind.OTHER_PROJECT)
"""These risks suggest that the Compose file is the wrong one, so its `confirmRisks: false` does not count."""


@dataclass(frozen=True, slots=True)
class Risk:
    """A change that needs a confirmation. The texts never contain the value of a variable or secret.

    `remedy` says how to avoid the change or how to prepare for it. The caller adds how to accept it.
    `volumes` has the namespace and name of each storage with the affected data. A prompt shows the sizes of volumes.
    """

    kind: RiskKind
    problem: str
    remedy: str
    volumes: tuple[tuple[str, str], ...] = ()

    def __str__(self) -> str:
        return f"{self.problem}; {self.remedy}"


def select_blocking(risks: Iterable[Risk], *, confirm_risks: bool) -> list[Risk]:
    """Return the risks that stop a deployment if nobody can be asked. `confirm_risks` is the file's setting."""
    return [risk for risk in risks if confirm_risks or risk.kind in _ALWAYS_CONFIRMED]


def build_risk_error(risks: Iterable[Risk | str], instruction: str) -> Conflict:
    entries = "".join(f"\n- {risk}" for risk in risks)
    problem = f"stopped before changes that may be mistakes:{entries}"
    return build_unconfirmed_error(problem, instruction, "follow the advice above")


def parse_kinds(names: Iterable[str]) -> tuple[RiskKind, ...]:
    try:
        return tuple(map(RiskKind, names))
    except ValueError as error:
        raise InvalidSpec(
            [FieldViolation("accept", f"must contain only these kinds: {', '.join(RiskKind)}")]
        ) from error
