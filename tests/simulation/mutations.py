"""Mutation tests: the simulation must detect each bug that is planted in production code within a set number of seeds.

A mutation replaces a fragment of one function's source and recompiles the function in its module, in a separate
process. A fragment that is missing from the source is an error, so that no mutation silently stops working.

    scripts/sim --mutations [--seeds N] [--only NAME]
"""

from __future__ import annotations

import argparse
import contextlib
import gc
import importlib
import inspect
import multiprocessing
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor, as_completed
from dataclasses import dataclass
from typing import Any

from tests.harness.sim.command import die_with_parent
from tests.harness.sim.options import FULL
from tests.harness.sim.run import collecting_later, run_seed
from tests.simulation.move_bugs import MOVE_BUGS
from tests.simulation.mutation import Mutation, Patch
from tests.simulation.network_bugs import NETWORK_BUGS
from tests.simulation.placement_bugs import PLACEMENT_BUGS
from tests.simulation.restore_point_bugs import RESTORE_POINT_BUGS
from tests.simulation.rollout_bugs import QUIET, ROLLOUT_BUGS
from tests.simulation.schedule_bugs import SCHEDULE_BUGS
from tests.simulation.secret_bugs import SECRET_BUGS
from tests.simulation.standby_bugs import STANDBY_BUGS
from tests.simulation.volume_bugs import VOLUME_BUGS

PROCESSES = 2
COLLECT_EVERY = 25


@dataclass(frozen=True, slots=True)
class Outcome:
    """What came of it: `seed` 0 if no seed found it."""

    mutation: str
    seed: int
    seeds_run: int
    checker: str
    problem: str
    real_s: float


COMMIT = "cloudless.coordinator.state.group_commit"
LEADERSHIP = "cloudless.coordinator.cluster.election.leadership:Leadership"
REPLICA = "cloudless.coordinator.state.cluster_state_replica"
GATE = "cloudless.agent.coordinators.assignments:AssignmentGate.check"
MEMBERS = "cloudless.core.cluster.membership.autopilot_planner"
MUTATIONS: tuple[Mutation, ...] = (
    Mutation(
        "a leader's writes are not fenced",
        (Patch(f"{COMMIT}:Committer._fence_compares", "if self._fence is None:", "if True:"),),
        by=("LeadersWrite", "TermsForward"),
        kinds=("transfer", "lose-lease", "lag"),
    ),
    Mutation(
        "no barrier before acting",
        (
            Patch(
                f"{LEADERSHIP}._take_leadership",
                "await self._replica.wait_for(result.revision, timeout_s=self._settings.barrier_timeout_s)",
                "pass",
            ),
        ),
        by=("Barrier",),
    ),
    Mutation(
        "scheduling does not reserve",
        (
            Patch(
                "cloudless.core.scheduling.free_capacity:FreeCapacity.reserve",
                "node.reserve(request.requests, request.host_ports)",
                "pass",
            ),
        ),
        by=("Reservations",),
    ),
    Mutation(
        "a lease is timed by the wall clock",
        (
            Patch(f"{LEADERSHIP}._observe", "self._clock.monotonic_s()", "self._clock.wall_ms() / 1000"),
            Patch(f"{LEADERSHIP}._grant", "self._clock.monotonic_s()", "self._clock.wall_ms() / 1000"),
            Patch(f"{LEADERSHIP}._renew", "self._clock.monotonic_s()", "self._clock.wall_ms() / 1000"),
            Patch(f"{LEADERSHIP}._wait", "self._clock.monotonic_s()", "self._clock.wall_ms() / 1000"),
            Patch(f"{LEADERSHIP}.leading_term", "self._clock.monotonic_s()", "self._clock.wall_ms() / 1000"),
        ),
        by=("SureLeader",),
        kinds=("jump-clock", "pause-coordinator", "slow-way"),
    ),
    Mutation(
        "a lease is counted from the answer",
        (
            Patch(
                f"{LEADERSHIP}._renew",
                "self._lease = HeldLease(lease.id, float(ttl_s), sent_s)",
                "self._lease = HeldLease(lease.id, float(ttl_s), self._clock.monotonic_s())",
            ),
        ),
        by=("SureLeader",),
        seeds_max=500,
        kinds=("slow-way",),
    ),
    Mutation(
        "an unrenewed lease is trusted to its end",
        (
            Patch(
                "cloudless.core.cluster.election:HeldLease.is_safely_valid",
                "self.ttl_s * LEASE_SAFETY_FRACTION",
                "self.ttl_s * 1.5",
            ),
            Patch("cloudless.core.cluster.election:HeldLease.is_expired", "self.ttl_s", "self.ttl_s * 1.5"),
        ),
        by=("SureLeader",),
        kinds=("cut", "pause-coordinator", "slow-way"),
    ),
    Mutation(
        "the leader scope runs on while its lease is given up",
        (
            Patch(
                f"{LEADERSHIP}._end_scope",
                "self._scope.cancel()",
                "asyncio.get_running_loop().call_later(0.5, self._scope.cancel)\n            self._scope = None\n"
                "            return",
            ),
        ),
        by=("OneScope",),
        kinds=("stop-coordinator",),
    ),
    Mutation(
        "deletions are skipped on a reset",
        (
            Patch(
                "cloudless.core.state.state_machine:StateMachine.reset",
                "for key in [key for key in self._entries if key not in fresh]:",
                "for key in []:",
            ),
        ),
        by=("SameDigest",),
        kinds=("compact",),
    ),
    Mutation(
        "a watch after a reset begins one revision late",
        (
            Patch(
                f"{REPLICA}:Replica._watch",
                "start_revision=self.machine.revision",
                "start_revision=self.machine.revision + 2",
            ),
        ),
        by=("SameDigest",),
    ),
    Mutation(
        "compacted history is not read afresh",
        (
            Patch(
                f"{REPLICA}:Replica._follow",
                "must_load = True\n            except",
                "self.machine._revision += 5\n            except",
            ),
        ),
        by=("SameDigest", "Alive"),
        kinds=("compact",),
    ),
    Mutation(
        "a request id is remembered but not asked for",
        (
            Patch(
                f"{COMMIT}:_to_nested_txn",
                "compares.append(Compare(key, Target.CREATE, Relation.EQUAL, 0))",
                "pass",
            ),
        ),
        by=("OneEffect",),
        kinds=("bad-weather", "cut"),
    ),
    Mutation(
        "preconditions are dropped",
        (
            Patch(
                f"{COMMIT}:_to_nested_txn",
                "compares = [_to_compare(p.key, p.mod_revision) for p in change.preconditions]",
                "compares = []",
            ),
        ),
        by=("OneEffect", "StatesForward", "SlotsFilledOnce"),
        kinds=("bad-weather", "lag"),
    ),
    Mutation(
        "an uncertain write counts as done",
        (
            Patch(
                "cloudless.coordinator.api.state_access:StateAccess.write",
                "                self._leases.invalidate()\n                continue",
                "                self._leases.invalidate()\n                continue\n"
                "            except Exception as error:\n"
                "                if getattr(error, 'code', '') != 'commit-uncertain':\n                    raise\n"
                "                return WriteResult(decision.answer, self.view.revision)",
            ),
        ),
        by=("AcknowledgedSurvive",),
        kinds=("bad-weather", "store-down"),
    ),
    Mutation(
        "a linearizable read is not",
        (
            Patch(
                "cloudless.coordinator.api.state_access:StateAccess.read_view",
                "            case _:\n                await self._linearize(timeout_s)",
                "            case _:\n                pass",
            ),
        ),
        by=("ReadsFresh",),
        kinds=("lag",),
    ),
    Mutation(
        "a request's deadline is not kept",
        (
            Patch(
                "cloudless.coordinator.api.state_access:StateAccess._remaining_s",
                "remaining_s = expires_at_s - ",
                "remaining_s = 60 + expires_at_s - ",
            ),
        ),
        by=("AnsweredInTime",),
        kinds=("store-down", "cut"),
    ),
    Mutation(
        "the next plan is made before the last one shows",
        (
            Patch(
                "cloudless.coordinator.state.transaction_commit:_commit_batch",
                "await _wait_for_replica(replica, newest, uncertain)",
                "pass",
            ),
        ),
        by=("SlotsFilledOnce", "Reservations"),
        kinds=("lag", "pause-agent", "end-task"),
        size=FULL,
    ),
    Mutation(
        "an agent follows an older state",
        (Patch(GATE, "if message.revision < self.head.revision_seen:", "if False:"),),
        by=("Forward",),
        kinds=("lag", "cut", "crash-coordinator", "bad-weather"),
        forgetful=True,
    ),
    Mutation(
        "an agent follows an ended term",
        (Patch(GATE, "if 0 < message.term < self.head.term_seen:", "if False:"),),
        by=("Forward",),
        kinds=("lag", "cut", "crash-coordinator", "bad-weather"),
        forgetful=True,
    ),
    Mutation(
        "a coordinator serves agents what is older than they have seen",
        (
            Patch(
                "cloudless.coordinator.agents.admission:AgentAdmission._admit",
                "await self._replica.wait_for(max(1, hello.revision_seen), timeout_s=CATCH_UP_TIMEOUT_S)",
                "pass",
            ),
            Patch(
                "cloudless.coordinator.agents.sessions:Sessions._read",
                "await self._replica.wait_for(message.change_role.revision_seen, timeout_s=CATCH_UP_TIMEOUT_S)",
                "pass",
            ),
        ),
        by=("NeverServedBack",),
        kinds=("lag", "cut", "crash-coordinator"),
    ),
    Mutation(
        "a report is acknowledged before it is stored",
        (
            Patch(
                "cloudless.coordinator.agents.task_status_writer:ReportWriter._write_all",
                "done, revision = await self._write(reports)",
                "[self._acknowledge(report.task_id, report.sequence) for report in reports]\n"
                "                done, revision = await self._write(reports)",
            ),
        ),
        by=("ReportsDurable",),
    ),
    Mutation(
        "an older report overwrites a newer one",
        (
            Patch(
                "cloudless.coordinator.agents.task_status_writer:ReportWriter._is_obsolete",
                "task.observed is not None and task.observed.sequence >= report.sequence",
                "False",
            ),
        ),
        by=("StatesForward",),
        kinds=("bad-weather", "lag", "cut"),
    ),
    Mutation(
        "the journal is written after the start",
        (
            Patch(
                "cloudless.agent.tasks.runner:TaskRunner._apply_event",
                "if after != before and not await self.journal.save(after) "
                "and any(isinstance(a, Start) for a in actions):",
                "asyncio.get_running_loop().call_later(0.1, lambda: self.background.spawn(self.journal.save(after)))\n"
                "        if False:",
            ),
        ),
        by=("JournalFirst",),
        kinds=("slow-disk",),
    ),
    Mutation(
        "an adopted task is started once more",
        (
            Patch(
                "cloudless.core.tasks.state_machine:_adopted_running",
                "return _update_message(task), (Watch(task.attempt), *end, Report())",
                "return _start_attempt(replace(task, state=_S.BACKOFF), now)",
            ),
            Patch("cloudless.core.tasks.state_machine:step", "not can_transition(task.state, after.state)", "False"),
        ),
        by=("StartedOnce",),
        kinds=("crash-agent",),
    ),
    Mutation(
        "a rolling update stops what it likes",
        (
            Patch(
                "cloudless.core.orchestration.slot_reconciler:SlotReconciler._plan_rolling_update",
                "replaceable, rollout.available_least(replicas)",
                "replaceable, 0",
            ),
        ),
        by=("FloorKept",),
        kinds=("end-task",),
    ),
    Mutation(
        "tasks that are no longer listed run on",
        (Patch("cloudless.agent.tasks.runner:TaskRunner.unassign", "if task_id in self.tasks:", "if False:"),),
        by=("Convergence",),
    ),
    Mutation(
        "a dead voter is removed however few are left",
        (
            Patch(
                f"{MEMBERS}:_find_removal_blocker",
                "if not replaced and len(voters) - 1 < settings.min_quorum:",
                "if False:",
            ),
        ),
        by=("DeadLongEnough",),
        kinds=QUIET,
        acts=("leave", "die"),
        founders=5,
        min_quorum=5,
    ),
    Mutation(
        "a voter is removed as soon as it is silent",
        (
            Patch(
                f"{MEMBERS}:_find_removal_blocker",
                "if case.history.silent_s(voter.id) < settings.dead_after_s:",
                "if False:",
            ),
        ),
        by=("DeadLongEnough",),
        kinds=QUIET,
        acts=("join", "power-off"),
        founders=3,
    ),
    Mutation(
        "a learner is promoted without having caught up",
        (
            Patch(
                f"{MEMBERS}:_PlanInputs.is_ready",
                "return member.started and in_sync_s is not None and in_sync_s >= self.settings.catch_up_stable_s",
                "return member.started",
            ),
        ),
        by=("PromotedInStep", "QuorumKept"),
        kinds=QUIET,
        acts=("join", "join"),
        founders=1,
    ),
    Mutation(
        "a second learner is added while there is one",
        (Patch(f"{MEMBERS}:_admit_first", "if case.observed.learners:", "if False:"),),
        by=("OneLearner",),
        kinds=QUIET,
        acts=("join", "join"),
        founders=3,
    ),
    Mutation(
        "one that comes back without its data is not let in again",
        (Patch(f"{MEMBERS}:_admit_first", "if existing.linked or existing.registered:", "if True:"),),
        by=("Convergence",),
        seeds_max=20,
        kinds=QUIET,
        acts=("wipe",),
        founders=3,
    ),
    Mutation(
        "a token's use is not part of the change that lets somebody in",
        (
            Patch(
                "cloudless.core.identity.enrollment:plan_enrollment",
                "Precondition(keys.token(token.record.id), token.mod_revision),",
                "",
            ),
        ),
        by=("TokenUses",),
        kinds=QUIET,
        trust_acts=("crowd", "crowd"),
    ),
    Mutation(
        "certificates are renewed when they run out",
        (
            Patch(
                "cloudless.core.identity.certificate_renewal:renew_at_ms",
                "int(life_ms * (HALF - JITTER * share))",
                "int(life_ms * (1 - JITTER * share / 100))",
            ),
        ),
        by=("NeverRunsOut",),
        kinds=QUIET,
        trust_acts=(),
    ),
    Mutation(
        "who is revoked is let in",
        (Patch("cloudless.core.identity.authorization:authenticate", "if record.revoked_at_ms:", "if False:"),),
        by=("LockedOut",),
        kinds=QUIET,
        trust_acts=("revoke",),
    ),
    Mutation(
        "a CA is dropped as soon as the next one signs",
        (
            Patch(
                "cloudless.core.identity.ca_rotation:_plan_step",
                "expired = [a for a in retiring if hurry or now_ms >= a.record.phase_since_ms + "
                "phase_duration_ms(a.record)]",
                "expired = retiring",
            ),
        ),
        by=("TrustedToTheEnd",),
        kinds=QUIET,
        trust_acts=("rotate",),
    ),
    Mutation(
        "an expired certificate is shown for its own renewal",
        (
            Patch("cloudless.adapters.pki.enrollment:CertificateRenewer._renew", "self.needs_reenrollment()", "False"),
            Patch(
                "cloudless.adapters.pki.enrollment:refresh",
                "if current.freshness(now_ms) is Freshness.EXPIRED:",
                "if False:",
            ),
        ),
        by=("Convergence", "NeverRunsOut"),
        kinds=QUIET,
        trust_acts=("long-off",),
    ),
    # What the simulation once found in the product, put back.
    Mutation(
        "a dead voter keeps its own replacement out",
        (
            Patch(
                f"{MEMBERS}:_find_removal_blocker",
                "if not replaced and len(voters) - 1 < settings.min_quorum:",
                "if len(voters) - 1 + replaced < settings.min_quorum:",
            ),
        ),
        by=("Convergence",),
        acts=("die", "replace"),
        founders=5,
        min_quorum=5,
    ),
    Mutation(
        "authorities are replaced before the first ones are on record",
        (
            Patch(
                "cloudless.core.identity.ca_rotation:next_generation",
                'raise Unavailable("the cluster has no certificate authority yet", hint="try again in a moment")',
                "return 1",
            ),
        ),
        by=("OneIssuer",),
        kinds=QUIET,
        trust_acts=("rotate",),
    ),
    Mutation(
        "who waits to become a voter does not renew its certificate",
        (
            Patch(
                "cloudless.coordinator.identity.certificates:CertificateRenewer.renew_until_joined",
                "self.sign(holdings)",
                "pass",
            ),
        ),
        by=("NeverRunsOut", "Convergence"),
        kinds=QUIET,
        acts=("join", "power-off"),
        trust_acts=(),
        founders=3,
    ),
    Mutation(
        "a watch begins at the next revision, which old etcd may have forgotten",
        (
            Patch(
                f"{REPLICA}:Replica._watch",
                "start_revision=self.machine.revision",
                "start_revision=self.machine.revision + 1",
            ),
        ),
        by=("SameDigest",),
        kinds=("compact", "lose-lease"),
    ),
    Mutation(
        "a write waits for a lease longer than its caller waits",
        (
            Patch(
                "cloudless.coordinator.api.state_access:StateAccess._get_lease",
                "async with asyncio.timeout(remaining_s):",
                "if True:",
            ),
        ),
        by=("AnsweredInTime",),
        kinds=("crash-coordinator", "slow-way"),
    ),
    Mutation(
        "the last term sent is repeated while nobody leads",
        (
            Patch(
                "cloudless.coordinator.agents.assignments:_find_leader_term",
                "return queue[0].term if queue else 0",
                'view._term_told = max(getattr(view, "_term_told", 0), queue[0].term if queue else 0)\n'
                "    return view._term_told",
            ),
        ),
        by=("NeverServedBack",),
        kinds=("lose-lease", "transfer", "cut", "isolate"),
        fault_pause_s=0.2,
        seeds_max=500,
    ),
)

MUTATIONS = (
    *MUTATIONS,
    *MOVE_BUGS,
    *NETWORK_BUGS,
    *PLACEMENT_BUGS,
    *RESTORE_POINT_BUGS,
    *ROLLOUT_BUGS,
    *SCHEDULE_BUGS,
    *SECRET_BUGS,
    *STANDBY_BUGS,
    *VOLUME_BUGS,
)

MASKED: tuple[Mutation, ...] = (
    Mutation(
        "a coordinator takes its own sleep for its nodes' death",
        (
            Patch(
                "cloudless.coordinator.controllers.node_liveness:LivenessController.run",
                "if now_s - due_s > self.FROZEN_AFTER_S or is_store_hanging:",
                "if False:",
            ),
        ),
        by=("HealthyNodesStay",),
        kinds=("pause-coordinator",),
        size=FULL,
        fault_pause_s=6.0,
    ),
)
"""Mutations that several hundred seeds do not detect, because another mechanism also preserves the invariant.

A leader that was frozen long enough for its nodes to appear unresponsive steps down when it resumes, before it sends
its plan. Its writes are also fenced. `tests/unit/coordinator/controllers/test_controllers.py` tests the check in
isolation.
"""

QUICK = (
    "schedules: daylight saving time is ignored",
    "scheduling does not reserve",
    "taints keep nobody away",
    "a watch after a reset begins one revision late",
    "the journal is written after the start",
    "a report is acknowledged before it is stored",
)
"""Those that few seeds suffice for: part of every test run."""


def plant(mutation: Mutation) -> None:
    """Change this process's production code. Raises LookupError if a piece to replace is not there."""
    for patch in mutation.patches:
        _patch(patch)


def find_source(patch: Patch) -> tuple[Any, Any, str]:
    """Return where the function is, the function, and its source. Raises LookupError if the piece is not there once."""
    module_name, _, path = patch.target.partition(":")
    owner: Any = importlib.import_module(module_name)
    *outer, name = path.split(".")
    for part in outer:
        owner = getattr(owner, part)
    found = inspect.getattr_static(owner, name)
    function: Any = found.fget if isinstance(found, property) else found
    source = inspect.getsource(function)
    if source.count(patch.old) != 1:
        raise LookupError(f"{patch.target} holds {source.count(patch.old)} times what is to be replaced: {patch.old!r}")
    return owner, function, source


def _patch(patch: Patch) -> None:
    owner, function, source = find_source(patch)
    module = importlib.import_module(patch.target.partition(":")[0])
    source = source.replace(patch.old, patch.new)
    made: dict[str, Any] = {}
    if owner is not module:
        source = f"class _Holder:\n{source}"
    exec(
        compile(source, f"<mutated {patch.target}>", "exec", dont_inherit=True, flags=_ANNOTATIONS), vars(module), made
    )
    mutated: Any = made[function.__name__] if owner is module else vars(made["_Holder"])[function.__name__]
    # In place: tables and other modules hold the function itself.
    mutated = mutated.fget if isinstance(mutated, property) else mutated
    function.__code__ = mutated.__code__


def _future_flag() -> int:
    import __future__

    return __future__.annotations.compiler_flag


_ANNOTATIONS = _future_flag()


def hunt(mutation: Mutation, seeds_max: int = 0, first: int = 1) -> Outcome:
    """Plant a mutation in this process and run seeds until one fails."""
    plant(mutation)
    began_s = time.perf_counter()
    seeds = range(first, first + (seeds_max or mutation.seeds_max))
    for start in range(0, len(seeds), COLLECT_EVERY):
        with collecting_later():
            for seed in seeds[start : start + COLLECT_EVERY]:
                result = run_seed(mutation.options(seed))
                if result.checker in mutation.by:
                    spent_s = time.perf_counter() - began_s
                    return Outcome(mutation.name, seed, seed - first + 1, result.checker, result.problem, spent_s)
    return Outcome(mutation.name, 0, len(seeds), "", "", time.perf_counter() - began_s)


def hunt_all(mutations: tuple[Mutation, ...], seeds_max: int = 0) -> Iterator[Outcome]:
    """Hunt each in a process of its own, two at a time."""
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload(["tests.simulation.mutations"])  # imported once
    with ProcessPoolExecutor(PROCESSES, mp_context=context, max_tasks_per_child=1, initializer=die_with_parent) as pool:
        for future in as_completed([pool.submit(hunt, mutation, seeds_max) for mutation in mutations]):
            yield future.result()


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/sim --mutations", description=__doc__)
    parser.add_argument("--seeds", type=int, default=0, help="at most so many each (default: as each says)")
    parser.add_argument("--only", default="", help="those whose name holds this")
    options = parser.parse_args()
    chosen = tuple(mutation for mutation in (*MUTATIONS, *MASKED) if options.only in mutation.name)
    missed = 0
    for outcome in hunt_all(chosen, options.seeds):
        masked = any(outcome.mutation == mutation.name for mutation in MASKED)
        missed += not outcome.seed and not masked
        how = (
            f"seed {outcome.seed}, {outcome.checker}: {outcome.problem}"
            if outcome.seed
            else "not found" + masked * ", masked"
        )
        print(f"{outcome.mutation}: after {outcome.seeds_run} seeds ({outcome.real_s:.0f} s): {how[:180]}", flush=True)
    print(f"{missed} of {len(chosen)} were missed")
    return int(missed > 0)


if __name__ == "__main__":
    from tests.simulation.mutations import main as run  # importable by the worker processes

    with contextlib.suppress(KeyboardInterrupt):
        gc.freeze()
        sys.exit(run())
