"""Run one seed: a phase with faults in which nothing may be wrong, then healing, then all must be well in time.

`run_seed` never raises for what the cluster did: the result says what was wrong, and with the seed it can be run
again.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import sys
import time
import warnings
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from random import Random

from loguru import logger

from tests.harness.sim.checkers import Checker, Violation, checkers_for
from tests.harness.sim.convergence import find_trouble
from tests.harness.sim.events import Looked
from tests.harness.sim.faults import Faults
from tests.harness.sim.loop import START_S, Spinning
from tests.harness.sim.operators import Operator
from tests.harness.sim.options import Options
from tests.harness.sim.restore_points.scenario import ReleaseScenario
from tests.harness.sim.restore_points.world import ProjectWorld
from tests.harness.sim.schedules import ScheduleUsers
from tests.harness.sim.standbys.scenario import DURATION_MAX_S, StandbyScenario
from tests.harness.sim.standbys.world import StandbyWorld
from tests.harness.sim.world import World

CONVERGE_S = 90.0
MEMBERS_CONVERGE_S = 90.0
RELEASES_MAX_S = 3600.0
LOOK_PERIOD_S = 0.25
QUIET_S = 1.0
"""All must be as it should be for so long, without a break."""


@dataclass(frozen=True, slots=True)
class Result:
    """What came of a seed. `problem` is empty if all was well; `checker` names the idea that was broken."""

    options: Options
    checker: str
    problem: str
    trace_hash: str
    trace_tail: tuple[str, ...]
    virtual_s: float
    real_s: float
    callbacks: int
    writes: int
    converged_s: float
    coverage: tuple[str, ...] = ()

    @property
    def failed(self) -> bool:
        return bool(self.problem)


class NotConverged(Exception):
    """The cluster was healed and is still not as it should be; the message says what is missing."""


def run_seed(options: Options, *, keep_trace: bool = False, checkers: Sequence[type[Checker]] = ()) -> Result:
    """Run the seed of `options`; without `checkers` all that there are for these watch it."""
    with collecting_later():
        return _run_seed(options, keep_trace, checkers or checkers_for(options))


def _run_seed(options: Options, keep_trace: bool, checkers: Sequence[type[Checker]]) -> Result:
    began_s = time.perf_counter()
    logger.disable("cloudless")
    world_type = StandbyWorld if options.standbys else ProjectWorld if options.restore_points else World
    world = world_type(options, keep_trace=keep_trace)
    checker = problem = ""
    converged_s = 0.0
    try:
        converged_s = world.loop.run(_play(world, checkers), START_S + options.safety_s + _converge_s(options) + 60)
    except Violation as violation:
        checker, problem = violation.checker, str(violation)
    except NotConverged as error:
        checker, problem = "Convergence", str(error)
    except Spinning as error:
        checker, problem = "Progress", str(error)
    world.dispose()
    return Result(
        options=options,
        checker=checker,
        problem=problem,
        trace_hash=world.trace.hash,
        trace_tail=tuple(world.trace.lines),
        virtual_s=world.loop.now_s - START_S,
        real_s=time.perf_counter() - began_s,
        callbacks=world.loop.callbacks,
        writes=world.host.memory.revision,
        converged_s=converged_s,
        coverage=tuple(sorted(world.coverage)),
    )


@contextlib.contextmanager
def collecting_later() -> Iterator[None]:
    """Run seeds without the collector, which would end things at moments that differ between runs.

    What a run left unfinished is collected at the end, unheard.
    """
    if not gc.isenabled():
        yield
        return
    heard = sys.unraisablehook
    gc.disable()
    try:
        yield
    finally:
        sys.unraisablehook = lambda unraisable: None
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            gc.collect()
        sys.unraisablehook = heard
        gc.enable()


async def _play(world: World, checkers: Sequence[type[Checker]]) -> float:
    options = world.options
    watching = [checker(world) for checker in checkers]
    operator = Operator(world, Random(f"operator-{options.seed}"))
    broken: list[Violation] = []
    told: dict[type[object], list[Callable[[object], None]]] = {}

    def listen(happening: object) -> None:
        kind = type(happening)
        if kind not in told:
            told[kind] = [tell for checker in watching if (tell := checker.listener(kind)) is not None]
        for tell in told[kind]:
            try:
                tell(happening)
            except Violation as violation:
                broken.append(violation)

    def look() -> None:
        if broken:
            raise broken[0]
        _refuse_bugs(world)
        operator.check()
        if options.membership or options.certificates or options.rollouts:
            world.tell(Looked())

    world.listeners.append(listen)
    sweeping = asyncio.ensure_future(world.host.sweep())
    for name in (*world.coordinator_ids, *world.node_ids):
        world.start(name)
    if isinstance(world, ProjectWorld):
        converged_s = await ReleaseScenario(world, look).run()
    elif isinstance(world, StandbyWorld):
        converged_s = await StandbyScenario(world, look).run()
    else:
        converged_s = await _disturb_and_heal(world, operator, look)
    for checker in watching:
        checker.finish()
    sweeping.cancel()
    return converged_s


async def _disturb_and_heal(world: World, operator: Operator, look: Callable[[], None]) -> float:
    options = world.options
    if isinstance(world.users, ScheduleUsers):
        await world.users.deploy()
    faults = Faults(world, Random(f"faults-{options.seed}"))
    running = [asyncio.ensure_future(world.users.run(options.operation_pause_s)), asyncio.ensure_future(faults.run())]
    if options.schedules:
        running.append(asyncio.ensure_future(faults.force_partition_and_failover()))
    if options.membership or options.certificates:
        running.append(asyncio.ensure_future(operator.run()))
    helping = [asyncio.ensure_future(operator.help())] if options.certificates else []
    ends_s = world.loop.now_s + options.safety_s
    while world.loop.now_s < ends_s:
        await asyncio.sleep(LOOK_PERIOD_S)
        look()
    for task in running:
        task.cancel()
    for outcome in await asyncio.gather(*running, return_exceptions=True):
        if isinstance(outcome, Exception):
            raise outcome
    faults.heal()
    converged_s = await _converge(world, operator, look)
    for task in helping:
        task.cancel()
    return converged_s


async def _converge(world: World, operator: Operator, look: Callable[[], None]) -> float:
    """Return how long the healed cluster took until all was as wanted, and stayed so. Raises NotConverged."""
    options = world.options
    settled = [asyncio.ensure_future(world.users.settle())]
    if options.membership or options.certificates:
        settled.append(asyncio.ensure_future(operator.settle()))
    healed_s, converge_s = world.loop.now_s, _converge_s(options)
    quiet_since_s = world.loop.now_s
    while world.loop.now_s - quiet_since_s < QUIET_S:
        await asyncio.sleep(LOOK_PERIOD_S)
        look()
        waiting = [task for task in settled if not task.done() or task.result()]
        trouble = "users or operators wait" if waiting else find_trouble(world)
        if trouble:
            quiet_since_s = world.loop.now_s
        if world.loop.now_s - healed_s > converge_s:
            raise NotConverged(f"{converge_s:.0f} s after healing: {trouble}")
    return quiet_since_s - healed_s


def _converge_s(options: Options) -> float:
    """Return how long a healed cluster may take: members come and go one after the other."""
    if options.standbys:
        return DURATION_MAX_S
    if options.restore_points:
        return RELEASES_MAX_S
    return CONVERGE_S + (MEMBERS_CONVERGE_S if options.membership is not None else 0.0)


def _refuse_bugs(world: World) -> None:
    """Raise Violation if a process ended by itself or a callback failed."""
    for life in world.lives():
        if life.error is not None:
            raise Violation("Alive", f"{life.id} ended by itself: {life.error!r}")
    if world.loop.complaints:
        raise Violation("Alive", world.loop.complaints[0])
