"""Run an operation while cgroups are frozen, and fail unless they stayed frozen until it had finished.

The guard process normally thaws the cgroups. If the guard is killed, the agent thaws them. If both are killed, the next
agent process thaws the cgroups that the journal file lists.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from cloudless.adapters.volume_backups import freezer
from cloudless.adapters.volume_backups.child_process import ChildProcess
from cloudless.adapters.volume_backups.freeze_guard import FreezePlan, Outcome, thaw_all
from cloudless.errors import BackupError, FreezeTimeout

GUARD_MARGIN_S = 30.0
"""The time that the guard has to start and respond, in addition to the freeze timeout."""
DUMP_HINT = "use a dump command, which needs no freeze (`cloudless backup enable VOLUME --dump-command COMMAND`)"
TIMEOUT_HINT = f"{DUMP_HINT}, or raise the freeze timeout"

Operation = Callable[[], Coroutine[Any, Any, None]]


def build_plan(cgroups: Sequence[Path], shims: Sequence[int], timeout_s: float) -> FreezePlan:
    paused = [str(cgroup) for cgroup in cgroups if freezer.is_freeze_requested(cgroup)]
    running = [str(cgroup) for cgroup in cgroups if str(cgroup) not in paused]
    return FreezePlan(cgroups=running, paused=paused, shims=list(shims), timeout_s=timeout_s)


async def run_frozen(plan: FreezePlan, journal: Path, operation: Operation) -> float:
    """Return the duration of the freeze in seconds. Raises BackupError or OSError."""
    await asyncio.to_thread(journal.write_text, json.dumps(plan))  # no fsync, because a reboot ends the freeze
    guard = await ChildProcess.start("freeze_guard")
    report: dict[str, Any] = {}
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(plan["timeout_s"] + GUARD_MARGIN_S):
                guard.send(plan)
                report = await guard.receive()
                if report.get("frozen"):
                    report = await _run_until_thawed(guard, operation)
    finally:
        thaw_all(plan)  # before the guard is killed, in case the agent is killed next
        try:
            await guard.kill()
        finally:
            thaw_all(plan)  # the guard may have been about to freeze
            journal.unlink(missing_ok=True)
    if report.get("outcome") != Outcome.RELEASED:
        raise _build_error(report, plan["timeout_s"])
    return float(report["freeze_s"])


def thaw_journaled(journal: Path) -> None:
    with suppress(FileNotFoundError, ValueError):  # nothing is frozen until the file is complete
        thaw_all(json.loads(journal.read_bytes()))
    journal.unlink(missing_ok=True)


async def _run_until_thawed(guard: ChildProcess, operation: Operation) -> dict[str, Any]:
    work, report = asyncio.create_task(operation()), asyncio.create_task(guard.receive())
    try:
        await asyncio.wait((work, report), return_when=asyncio.FIRST_COMPLETED)
        if not report.done():
            work.result()
            guard.send("release")
        return await report
    finally:
        work.cancel()
        report.cancel()
        await asyncio.gather(work, report, return_exceptions=True)


def _build_error(report: dict[str, Any], timeout_s: float) -> BackupError:
    match report.get("outcome"):
        case Outcome.EXPIRED:
            return FreezeTimeout(
                f"the volume could not be copied within the freeze timeout of {timeout_s:g} s, so its containers were "
                "resumed and the copy was discarded",
                hint=TIMEOUT_HINT,
            )
        case Outcome.FAILED:
            return BackupError(
                f"cannot freeze the containers that write to the volume: {report['reason']}", hint=DUMP_HINT
            )
        case _:
            return BackupError(
                "the freeze ended before the volume was copied, so the copy was discarded", hint="run the backup again"
            )
