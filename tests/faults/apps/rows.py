"""The rows of `scripts/faults apps`. Each row has its own cluster, and runs its applications concurrently."""

from __future__ import annotations

from dataclasses import dataclass, replace

from tests.integration.earlier_release import LATEST_RELEASE

STEPS = ("up", "protect", "crash", "release", "power-cut", "restore", "total-loss")
_GROUPS = {
    "backends": ("rabbitmq", "mongodb", "mosquitto"),
    "sites": ("wordpress", "gitea", "node-red"),
    "python": ("synapse", "django"),
}


@dataclass(frozen=True)
class Row:
    name: str
    examples: tuple[str, ...]
    host_count: int
    steps: tuple[str, ...] = STEPS
    installed_release: str = ""

    @property
    def description(self) -> str:
        hosts = "one host" if self.host_count == 1 else f"{self.host_count} hosts"
        release = f", deployed with cloudless {self.installed_release}" if self.installed_release else ""
        return f"{', '.join(self.examples)} on {hosts}{release}"


ROWS = (
    *(Row(f"{name}-{count}", examples, count) for count in (3, 1) for name, examples in _GROUPS.items()),
    *(Row(f"folders-{count}", ("wordpress-folders",), count, (*STEPS[:4], "typo", *STEPS[4:])) for count in (3, 1)),
    Row("upgrade", ("rabbitmq",), 3, ("up", "upgrade", "protect", "power-cut"), LATEST_RELEASE),
    Row("lost-key", ("node-red",), 1, ("up", "protect", "login", "upgrade", "new-key", "total-loss"), LATEST_RELEASE),
    Row("old-backups", ("node-red",), 1, ("up", "protect", "total-loss"), "0.12.0"),
    Row("leaked-key", ("django",), 3, ("up", "protect", "login", "leaked-key", "total-loss")),
    *(Row(f"{name}-git", examples, 1, ("up", "checkouts")) for name, examples in _GROUPS.items()),
    *(Row(f"{name}-random", examples, 3, ("up", "protect", "random")) for name, examples in _GROUPS.items()),
    *(Row(f"mistakes-{count}", ("shop",), count, ("up", "mistakes", "errors", "advice")) for count in (3, 1)),
)


def merge_rows(rows: list[Row]) -> list[Row]:
    """Merge the rows that can share a cluster. Their names are joined with "+"."""
    groups: dict[tuple, list[Row]] = {}
    for row in rows:
        groups.setdefault((row.host_count, row.steps, row.installed_release), []).append(row)
    return [
        replace(
            group[0],
            name="+".join(row.name for row in group),
            examples=tuple(name for row in group for name in row.examples),
        )
        for group in groups.values()
    ]
