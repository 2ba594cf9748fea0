"""The task state machine, which decides what an agent does in response to each task event.

::

    event ──► step(task, event, now) ──► (updated task, actions to perform)

The agent passes every task event (assigned, started, exited, timer expired, adopted after a restart) to `step`. It
writes the returned task to its journal before it performs the actions.

`step` guarantees the following:

- The state changes only as `core.tasks.state_transitions` allows, and never leaves a final state.
- A task that should stop is never started again.
- Duplicate events and events of older attempts have no effect.
- The report sequence number only increases.

This module does not decide when to contact a coordinator. Times are seconds on a monotonic clock. Wall-clock
milliseconds are used only for display.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from cloudless.core.backoff import compute_backoff
from cloudless.core.model import Desired, Instance, RestartCondition, TaskDesired, TaskObserved, TaskState
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.tasks.crash_history import FailureReason, classify_exit, record_crash
from cloudless.core.tasks.discovered_ports import keep_declared
from cloudless.core.tasks.hostnames import keeps_hostname
from cloudless.core.tasks.state_machine_types import (
    Accessed,
    Action,
    Adopted,
    Annotated,
    Assigned,
    BackoffOver,
    Discovered,
    Event,
    Exited,
    FenceAcknowledged,
    FenceExpired,
    Interrupted,
    LocalTask,
    MemoryExhausted,
    Moment,
    PagesChecked,
    Probed,
    ProbePurpose,
    Remove,
    Report,
    ScheduleAt,
    Start,
    Started,
    StartFailed,
    StartFault,
    StatusMessageChanged,
    Stop,
    StopRequested,
    Unlisted,
    Watch,
)
from cloudless.core.tasks.state_transitions import can_transition, is_final
from cloudless.errors import InvariantBroken

STABLE_S = 60.0
"""An attempt that runs for this long resets the count of consecutive restarts."""
PORT_RETRIES_MAX = 3
"""After this many consecutive restarts, the task stops waiting for a port that another program is using."""
BACKOFF_MAX_S = 60.0
"""The longest wait between two attempts."""

RESTARTED = "restarted by a user"
INTERRUPTED = "interrupted by a shutdown of the host"
PLANNED_REBOOT = "interrupted by a planned reboot of the host"
"""This reason is stored in the journal and compared after the boot, so it must not be reworded."""
FENCE_EXPIRED = "stopped by the fence of its volume, because the node lost contact with the coordinators"
RESULT_UNKNOWN = "the task's journal entry was lost, so it is unknown whether it finished or the watchdog stopped it"

_S = TaskState


Outcome = tuple[LocalTask, tuple[Action, ...]]


# --- decisions ----------------------------------------------------------------------------------


def accept(desired: TaskDesired, *, sequence: int = 0) -> LocalTask:
    """Return the initial state of a newly assigned task. Its report sequence numbers start after `sequence`."""
    return LocalTask(desired=desired, sequence=sequence, ready=_is_initially_ready(desired))


def accept_orphan(desired: TaskDesired, instance: Instance, *, sequence: int) -> LocalTask:
    """Return the state in which a task whose journal entry was lost can adopt its process or container.

    An exit that a watchdog may have caused counts as an interruption, because stopped programs often exit with 0.
    """
    task = replace(accept(desired, sequence=sequence), state=_S.STARTING, attempt=instance.attempt)
    if not instance.running and (desired.fence is not None or desired.spec.stop_after_s):
        return replace(task, held_up=True, unhealthy=RESULT_UNKNOWN)
    return task


def step(task: LocalTask, event: Event, now: Moment) -> Outcome:
    """Apply an event to a task, and return the updated task and the actions to perform.

    Outdated events have no effect. Raises InvariantBroken for a transition that `core.tasks.state_transitions` forbids,
    which indicates a bug in this module.
    """
    task = _record_hostname(task, event)
    handler = _TABLE.get((task.state, type(event)))
    after, actions = handler(task, event, now) if handler else _record_only(task, event, now)
    if after.state is not task.state and not can_transition(task.state, after.state):
        raise InvariantBroken(f"task {task.id} cannot transition from state {task.state.value} to {after.state.value}")
    if after.message != task.message:
        after = replace(after, reason_code=_select_reason_code(task, after, event))
    if after.readiness_failure and (after.state is not _S.RUNNING or after.unhealthy or after.attempt != task.attempt):
        after = replace(after, readiness_failure="")
    if _is_serving(after) != _is_serving(task):
        after = replace(after, down_since_ms=0 if _is_serving(after) else now.wall_ms)
    if after.state is not task.state:
        actions = (*actions, Report())
    if not after.listed and is_final(after.state) and after != task:
        actions = (*actions, Remove())
    if any(isinstance(action, Report) for action in actions):
        after = replace(after, sequence=after.sequence + 1)
    return after, actions


def _record_hostname(task: LocalTask, event: Event) -> LocalTask:
    """Remember the host name of the task's latest container, which the journal may lack."""
    instance = event.instance if isinstance(event, Started | Exited | Adopted) else None
    if instance is None or not instance.hostname or not keeps_hostname(task.desired):
        return task
    if task.hostname and instance.attempt < task.attempt:
        return task
    return replace(task, hostname=instance.hostname)


def _is_serving(task: LocalTask) -> bool:
    return task.state is _S.RUNNING and task.ready


def _select_reason_code(before: LocalTask, after: LocalTask, event: Event) -> str:
    """Return the code of the message that an event has just set."""
    if before.is_out_of_memory and after.unhealthy in (before.unhealthy, ""):
        return before.reason_code
    match event:
        case MemoryExhausted():
            return ReasonCode.OUT_OF_MEMORY
        case StartFailed() | StatusMessageChanged() if event.message and after.state is not _S.STOPPED:
            return event.reason_code
        case Started(instance) | Exited(instance) | Adopted(instance) if instance and not instance.running:
            if before.unhealthy or instance.attempt != after.attempt:
                return ""
            return instance.reason_code if instance.message else ReasonCode.EXITED
    return before.reason_code if after.note else ""


def observe(task: LocalTask, *, node_id: str, host: str) -> TaskObserved:
    """Build the status report for the task's current state."""
    return TaskObserved(
        task_id=task.id,
        node_id=node_id,
        sequence=task.sequence,
        state=task.state,
        attempt=task.attempt,
        restarts=task.restarts,
        pid=task.pid,
        exit_code=task.exit_code,
        signal=task.signal,
        message=task.message,
        reason_code=task.reason_code,
        host=host,
        ports=task.ports,
        started_at_ms=task.started_at_ms,
        finished_at_ms=task.finished_at_ms,
        ready=task.ready,
        ready_since_ms=task.ready_since_ms,
        probe_failures=task.probe_failures,
        retries=task.retries,
        readiness_failure=task.readiness_failure,
        crash_history=task.crash_history,
        down_since_ms=task.down_since_ms,
        hostname=task.hostname,
        page_error=task.page_error,
        was_ready=_is_serving(task) or task.down_since_ms > 0,
    )


def backoff_s(task: LocalTask, retries: int) -> float:
    """Return the backoff delay before the next restart, after `retries` consecutive restarts."""
    return compute_backoff(retries + 1, task.desired.spec.restart_policy.backoff_s, BACKOFF_MAX_S)


def _record_only(task: LocalTask, event: Any, now: Moment) -> Outcome:
    """Handle an event for a finished or waiting task by recording any change in its assignment, without starting or
    stopping the task.
    """
    if isinstance(event, Assigned):
        return _update_assignment(task, event.desired), ()
    if isinstance(event, Unlisted):
        return replace(task, listed=False), ()
    return task, ()


def _update_assignment(task: LocalTask, desired: TaskDesired) -> LocalTask:
    """Apply the latest assignment from the coordinator to a task.

    The desired state never changes from STOPPED back to RUNNING.
    """
    if task.desired.desired is Desired.STOPPED and desired.desired is Desired.RUNNING:
        return replace(task, listed=True)
    return replace(task, desired=desired, listed=True)


def _assigned(task: LocalTask, event: Assigned, now: Moment) -> Outcome:
    task = _update_assignment(task, event.desired)
    if not task.wanted:
        return _stop(task, now)
    if task.state is _S.ACCEPTED:
        return _start_attempt(task, now)
    return _restart(task, now) if _is_restart_requested(task) else (task, ())


def _is_restart_requested(task: LocalTask) -> bool:
    """Return whether a user has requested a restart of the running task."""
    return task.desired.restart_attempt == task.attempt > 0


def _restart(task: LocalTask, now: Moment) -> Outcome:
    """Restart a task at a user's request.

    A running attempt is stopped only once, and the next attempt starts as soon as it has exited. A task in backoff
    starts immediately.
    """
    if task.state is _S.BACKOFF:
        return _start_attempt(replace(task, retries=0), now)
    if task.state is not _S.RUNNING or task.unhealthy:
        return task, ()
    ending = replace(task, unhealthy=RESTARTED, unready="", ready=False, ready_since_ms=now.wall_ms)
    return _update_message(ending), (Stop(task.attempt, task.desired.spec.stop_grace_s), Report())


def _stop_requested(task: LocalTask, event: StopRequested, now: Moment) -> Outcome:
    desired = replace(task.desired, desired=Desired.STOPPED, reason=event.reason or task.desired.reason)
    return _stop(replace(task, desired=desired, unhealthy=event.reason, held_up=False), now)


def _interrupt(task: LocalTask, event: Interrupted, now: Moment) -> Outcome:
    """Take a running task out of service and stop its attempt, unless the attempt is already being stopped."""
    if task.unhealthy:
        return task, ()
    since_ms = now.wall_ms if task.ready else task.ready_since_ms
    reason = event.reason or INTERRUPTED
    ending = replace(task, held_up=True, unhealthy=reason, unready="", ready=False, ready_since_ms=since_ms)
    return _update_message(ending), (Stop(task.attempt, task.desired.spec.stop_grace_s), Report())


def _memory_exhausted(task: LocalTask, event: MemoryExhausted, now: Moment) -> Outcome:
    """Stop an attempt, or shorten a stop that is in progress. The cause of that earlier stop remains."""
    if event.attempt != task.attempt:
        return task, ()
    stop = Stop(task.attempt, 0.0 if event.is_killed else task.desired.spec.stop_grace_s)
    if task.unhealthy or task.state is _S.STOPPING:
        return task, (stop,) if event.is_killed else ()
    since_ms = now.wall_ms if task.ready else task.ready_since_ms
    ending = replace(task, unhealthy=event.message, unready="", ready=False, ready_since_ms=since_ms)
    return _update_message(ending), (stop, Report())


def _fence_expired(task: LocalTask, event: FenceExpired, now: Moment) -> Outcome:
    """Interrupt an attempt. A stop that is already in progress is repeated, because it must now end sooner."""
    if event.attempt != task.attempt or task.fence_expired:
        return task, ()
    return _interrupt(replace(task, fence_expired=True, unhealthy=""), Interrupted(FENCE_EXPIRED), now)


def _suspend(task: LocalTask) -> Outcome:
    """Let an interrupted task wait for the next boot, for a lease or, if it is a sidecar, for its owner.

    The interruption caused the exit, so the exit status and the count of crashes are discarded. A task that is never
    restarted fails only after the wait, because the leader would not replace a task that has already finished.
    """
    task = replace(task, exit_code=-1, signal=0, retries=0)
    waiting = replace(task, state=_S.BACKOFF, backoff_until_s=0.0, unready="", note="")
    return _update_message(waiting), (ScheduleAt(0.0, task.attempt),)


def _unlisted(task: LocalTask, event: Unlisted, now: Moment) -> Outcome:
    return _stop(replace(task, listed=False), now)


def _stop(task: LocalTask, now: Moment) -> Outcome:
    """Stop a task that has not finished yet. If no attempt can be running, the task becomes STOPPED immediately."""
    if task.state in (_S.ACCEPTED, _S.BACKOFF):
        finished = task.finished_at_ms or now.wall_ms
        message = task.unhealthy or "stopped while not running"
        return replace(task, state=_S.STOPPED, message=message, unhealthy="", finished_at_ms=finished), ()
    stopping = _update_message(replace(task, state=_S.STOPPING, unready="", note=""))
    return stopping, (Stop(task.attempt, task.desired.spec.stop_grace_s),)


def _start_attempt(task: LocalTask, now: Moment) -> Outcome:
    attempt = task.attempt + 1
    started = replace(
        _reset_attempt_state(task),
        state=_S.STARTING,
        attempt=attempt,
        pid=0,
        message="",
        started_at_ms=0,
        finished_at_ms=0,
    )
    return replace(started, repeated=task.repeated + task.held_up), (Start(attempt),)


def _reset_attempt_state(task: LocalTask) -> LocalTask:
    """Return a copy of a task with the readiness, discovered ports and status messages of its previous run reset."""
    ready, ports = _is_initially_ready(task.desired), keep_declared(task.ports)
    return replace(
        task,
        ports=ports,
        ready=ready,
        ready_since_ms=0,
        unhealthy="",
        unready="",
        note="",
        attempt_started_s=0.0,
        held_up=False,
        fence_expired=False,
    )


def _is_initially_ready(desired: TaskDesired) -> bool:
    return desired.spec.readiness_probe is None


def _started(task: LocalTask, event: Started, now: Moment) -> Outcome:
    instance = event.instance
    if instance.attempt != task.attempt:
        return task, ()
    if not instance.running:
        return _ended(task, instance, now)
    running = replace(
        task,
        state=_S.RUNNING,
        pid=instance.pid,
        ports=dict(instance.ports),
        message="",
        note="",
        started_at_ms=instance.started_at_ms,
        attempt_started_s=now.monotonic_s - instance.ran_s,
    )
    if task.fence_expired:  # the earlier stop request found nothing to stop
        return _update_message(running), (Watch(task.attempt), Stop(task.attempt, task.desired.spec.stop_grace_s))
    return running, (Watch(task.attempt),)


def _started_while_stopping(task: LocalTask, event: Started, now: Moment) -> Outcome:
    """Stop a task that received a stop request during startup.

    The earlier stop request found nothing to stop, so it is repeated.
    """
    instance = event.instance
    if instance.attempt != task.attempt:
        return task, ()
    task = replace(task, pid=instance.pid, ports=dict(instance.ports), started_at_ms=instance.started_at_ms)
    return task, (Watch(task.attempt), Stop(task.attempt, task.desired.spec.stop_grace_s))


def _start_failed(task: LocalTask, event: StartFailed, now: Moment) -> Outcome:
    if event.attempt != task.attempt:
        return task, ()
    task = replace(task, finished_at_ms=now.wall_ms)
    if task.fence_expired:
        return _wait(replace(task, unhealthy=""), 0.0, event.message, now)
    if event.fault is not StartFault.AGENT:
        history = record_crash(
            task.crash_history, FailureReason.START_FAILED, event.message, now.wall_ms, is_consecutive=task.retries > 0
        )
        task = replace(task, crash_history=history)
    if event.fault is StartFault.PERMANENT:
        return replace(task, state=_S.FAILED, message=event.message), ()
    if event.fault is StartFault.AGENT:
        return _wait(replace(task, held_up=True), backoff_s(task, task.retries), event.message, now)
    if event.fault is StartFault.PORT_TAKEN and task.retries >= PORT_RETRIES_MAX and _will_be_replaced(task):
        return replace(
            task,
            state=_S.FAILED,
            message=f"{event.message}; the task could not start on this node after {task.retries} retries",
        ), ()
    return _retry(task, task.retries, event.message, now)


def _will_be_replaced(task: LocalTask) -> bool:
    """Return whether the task's restart policy lets the cluster leader replace the task after a failure, possibly on
    another node.
    """
    return task.desired.spec.restart_policy.condition is not RestartCondition.NEVER


def _stopped_before_start(task: LocalTask, event: StartFailed, now: Moment) -> Outcome:
    if event.attempt != task.attempt:
        return task, ()
    message = task.unhealthy or "stopped before it started"
    return replace(task, state=_S.STOPPED, message=message, unhealthy="", finished_at_ms=now.wall_ms), ()


def _exited(task: LocalTask, event: Exited, now: Moment) -> Outcome:
    return _ended(task, event.instance, now) if event.instance.attempt == task.attempt else (task, ())


def _ended(task: LocalTask, instance: Instance, now: Moment) -> Outcome:
    """Apply the restart policy after a task's process or container has exited."""
    condition, reason = _select_restart_condition(task), _classify_end(task, instance)
    task = replace(
        task,
        pid=0,
        exit_code=instance.exit_code,
        signal=instance.signal,
        ports=dict(instance.ports) or keep_declared(task.ports),
        started_at_ms=instance.started_at_ms or task.started_at_ms,
        finished_at_ms=instance.finished_at_ms or now.wall_ms,
    )
    if task.interrupted and task.wanted:
        return _suspend(task)
    # An attempt that was stopped for being unhealthy has failed, even if it exited cleanly.
    unhealthy, message = task.unhealthy, task.unhealthy or describe_end(instance)
    task = replace(task, unhealthy="", unready="", note="")
    if task.state is _S.STOPPING or not task.wanted:
        return replace(task, state=_S.STOPPED, message=message), ()
    if _is_restart_requested(task):
        return _wait(replace(task, retries=0), 0.0, message, now)
    succeeded = not unhealthy and instance.exit_code == 0 and instance.signal == 0
    if not instance.interrupted and (not succeeded or condition is RestartCondition.ALWAYS):
        task = _record_exit(task, instance, reason, message)
    if condition is RestartCondition.NEVER or (condition is RestartCondition.ON_FAILURE and succeeded):
        return replace(task, state=_S.COMPLETED if succeeded else _S.FAILED, message=message), ()
    if instance.interrupted:  # The host has failed, so this is no crash and uses up no retry.
        wait_s = backoff_s(task, 0)
        return _wait(replace(task, retries=0), wait_s, f"{message}; the task restarts in {wait_s:g} s", now)
    return _retry(task, 0 if instance.ran_s >= STABLE_S else task.retries, message, now)


def _select_restart_condition(task: LocalTask) -> RestartCondition:
    """A server that the node has stopped to free memory always restarts. Other programs may be unsafe to repeat."""
    is_server = any(not name.endswith("/udp") for name in task.ports)
    if task.is_out_of_memory and is_server and not (task.desired.run or task.desired.is_awaited_job):
        return RestartCondition.ALWAYS
    return task.desired.spec.restart_policy.condition


def _classify_end(task: LocalTask, instance: Instance) -> FailureReason:
    if task.is_out_of_memory:
        return FailureReason.OUT_OF_MEMORY
    return FailureReason.HEALTH_CHECK if task.unhealthy else classify_exit(instance.reason_code)


def _record_exit(task: LocalTask, instance: Instance, reason: FailureReason, message: str) -> LocalTask:
    """Add an exit to the crash history. A clean exit is no incident, because many workers exit to be restarted."""
    is_stable, is_clean = instance.ran_s >= STABLE_S, reason is FailureReason.EXITED and instance.exit_code == 0
    if is_stable and is_clean:
        return task
    history = record_crash(
        task.crash_history,
        reason,
        message,
        task.finished_at_ms,
        is_consecutive=task.retries > 0 and not is_stable,
        was_up=not is_clean and (is_stable or task.ready_since_ms > 0),
        ran_s=instance.ran_s,
    )
    return replace(task, crash_history=history)


def _retry(task: LocalTask, retries: int, reason: str, now: Moment) -> Outcome:
    retries_max = task.desired.spec.restart_policy.max_retries
    if retries_max and retries >= retries_max:
        restart_count = "1 restart" if retries == 1 else f"{retries} restarts in a row"
        return replace(task, state=_S.FAILED, message=f"{reason}; gave up after {restart_count}"), ()
    wait_s = backoff_s(task, retries)
    limit = f" of {retries_max}" if retries_max else ""
    return _wait(
        replace(task, retries=retries + 1),
        wait_s,
        f"{reason}; the task restarts in {wait_s:g} s (restart {retries + 1}{limit})",
        now,
    )


def _wait(task: LocalTask, wait_s: float, message: str, now: Moment) -> Outcome:
    until_s = now.monotonic_s + wait_s
    waiting = replace(task, state=_S.BACKOFF, backoff_until_s=until_s, message=message)
    return waiting, (ScheduleAt(until_s, task.attempt),)


def _backoff_over(task: LocalTask, event: BackoffOver, now: Moment) -> Outcome:
    if event.attempt != task.attempt:
        return task, ()
    if task.interrupted and not _may_resume(task):
        message = f"{task.unhealthy}; the restart policy does not allow a restart"
        return replace(task, state=_S.FAILED, message=message, unhealthy="", held_up=False), ()
    return _start_attempt(task, now)


def _may_resume(task: LocalTask) -> bool:
    """Return whether an interrupted task starts again.

    A volume fence and `node reboot` override the restart policy of a replica, but not of a run, which may be unsafe to
    repeat.
    """
    is_fenced = task.fence_expired or task.desired.fence is not None
    if (is_fenced or task.unhealthy == PLANNED_REBOOT) and not task.desired.run:
        return True
    return task.desired.spec.restart_policy.condition is not RestartCondition.NEVER


def _status_message_changed(task: LocalTask, event: StatusMessageChanged, now: Moment) -> Outcome:
    if event.attempt != task.attempt:
        return task, ()
    after = _update_message(replace(task, note=event.message))
    return after, (Report(),) if after.message != task.message else ()


def _annotated(task: LocalTask, event: Annotated | Accessed | FenceAcknowledged, now: Moment) -> Outcome:
    return task, (Report(),)


def _report_hostname(task: LocalTask, event: Annotated, now: Moment) -> Outcome:
    """A task that was not running during an upgrade must still pass its host name on to its replacement."""
    return task, (Report(),) if task.hostname and task.listed else ()


def _discovered(task: LocalTask, event: Discovered, now: Moment) -> Outcome:
    """Add newly discovered ports to the task. Existing ports keep their numbers."""
    ports = {**event.ports, **task.ports}
    if event.attempt != task.attempt or ports == task.ports:
        return task, ()
    return replace(task, ports=ports), (Report(),)


def _update_message(task: LocalTask) -> LocalTask:
    """Rebuild a task's status message from the state of its current run, and return the updated task."""
    phase = "stopping" if task.state is _S.STOPPING else ""
    parts = (phase, task.unhealthy, task.unready, task.note)
    return replace(task, message="; ".join(part for part in parts if part))


# --- probes -------------------------------------------------------------------------------------


def _probed(task: LocalTask, event: Probed, now: Moment) -> Outcome:
    if event.attempt != task.attempt or task.unhealthy:
        return task, ()
    if event.purpose is ProbePurpose.LIVENESS:
        return _fail_liveness(task, event.words, now) if event.passed is False else (task, ())
    after = _update_readiness(task, event, now)
    return (after, ()) if after == task else (_update_message(after), (Report(),))


def _pages_checked(task: LocalTask, event: PagesChecked, now: Moment) -> Outcome:
    if event.attempt != task.attempt or event.error == task.page_error:
        return task, ()
    return replace(task, page_error=event.error), (Report(),)


def _fail_liveness(task: LocalTask, error: str, now: Moment) -> Outcome:
    """Stop a task's current run because its liveness probe failed. The restart policy applies after the attempt has
    exited.
    """
    probe = task.desired.spec.liveness_probe
    times = f" {probe.failure_threshold} times in a row" if probe is not None and probe.failure_threshold > 1 else ""
    unhealthy = replace(
        task,
        unhealthy=f"the liveness probe failed{times}: {error}",
        unready="",
        ready=False,
        ready_since_ms=now.wall_ms if task.ready else task.ready_since_ms,
        probe_failures=task.probe_failures + 1,
    )
    return _update_message(unhealthy), (Stop(task.attempt, task.desired.spec.stop_grace_s), Report())


def _update_readiness(task: LocalTask, event: Probed, now: Moment) -> LocalTask:
    """Update a task's readiness from a probe result, and return the updated task.

    An undecided result can change only the reason why the task is not ready.
    """
    ready = task.ready if event.passed is None else event.passed
    unready = "" if ready or not event.words else f"not ready: {event.words}"
    since_ms = task.ready_since_ms if ready == task.ready else now.wall_ms
    return replace(
        task,
        ready=ready,
        ready_since_ms=since_ms,
        unready="" if ready else unready or task.unready,
        readiness_failure="" if ready else event.failure or task.readiness_failure,
    )


# --- adoption after an agent restart ------------------------------------------------------------


def _adopted_accepted(task: LocalTask, event: Adopted, now: Moment) -> Outcome:
    return _start_attempt(task, now) if task.wanted else _stop(task, now)


def _adopted_starting(task: LocalTask, event: Adopted, now: Moment) -> Outcome:
    instance = event.instance
    if instance is None or instance.attempt < task.attempt:
        # The attempt is in the journal but never reached the executor, so start the same attempt.
        return task, (Start(task.attempt),)
    return _adopted_running(task, event, now)


def _adopted_running(task: LocalTask, event: Adopted, now: Moment) -> Outcome:
    instance = event.instance
    if instance is None or instance.attempt < task.attempt:
        lost = Instance(
            task_id=task.id,
            attempt=task.attempt,
            running=False,
            interrupted=True,
            message="the task's process and files no longer exist",
        )
        return _ended(task, lost, now)
    if instance.attempt > task.attempt:
        # The executor is ahead of the journal, because the journal write for this attempt was lost.
        task = replace(_reset_attempt_state(task), attempt=instance.attempt)
    if not instance.running:
        return _ended(task, instance, now)
    if task.state is _S.STARTING:
        return _started(task, Started(instance), now)
    task = replace(
        task,
        pid=instance.pid,
        ports={**task.ports, **instance.ports},
        started_at_ms=instance.started_at_ms,
        note="",
        attempt_started_s=now.monotonic_s - instance.ran_s,
    )
    if _is_initially_ready(task.desired) and not task.ready and not task.unhealthy:
        # The previous agent made the task unready during a Docker outage, and no probe will make it ready again.
        task = replace(task, ready=True, ready_since_ms=now.wall_ms, unready="")
    # If the attempt was being stopped before the agent restarted, stop it again.
    end = (Stop(task.attempt, task.desired.spec.stop_grace_s),) if task.unhealthy else ()
    return _update_message(task), (Watch(task.attempt), *end, Report())


def _adopted_backoff(task: LocalTask, event: Adopted, now: Moment) -> Outcome:
    """Resume a task's restart backoff after the agent has restarted.

    The delay is capped, because a deadline from before a reboot may be far in the future. If an attempt is running, its
    start was recorded as failed but completed later, so the attempt is stopped.
    """
    latest_s = now.monotonic_s + backoff_s(task, max(0, task.retries - 1))
    until_s = min(task.backoff_until_s, latest_s)
    return replace(task, backoff_until_s=until_s), (*_stop_adopted(task, event), ScheduleAt(until_s, task.attempt))


def _adopted_stopping(task: LocalTask, event: Adopted, now: Moment) -> Outcome:
    instance = event.instance
    if instance is None or not instance.running:
        lost = Instance(
            task_id=task.id,
            attempt=task.attempt,
            running=False,
            message="the task was no longer running when the agent restarted",
        )
        return _ended(task, instance or lost, now)
    return task, (Watch(instance.attempt), Stop(instance.attempt, task.desired.spec.stop_grace_s))


def _adopted_final(task: LocalTask, event: Adopted, now: Moment) -> Outcome:
    """Clean up a finished task after an agent restart.

    A finished task should have no process, so any leftover process is stopped. An unassigned task is removed.
    """
    return task, (*_stop_adopted(task, event), *(() if task.listed else (Remove(),)))


def _stop_adopted(task: LocalTask, event: Adopted) -> tuple[Action, ...]:
    """Return the action that stops a task that was still running when the agent restarted."""
    if event.instance is None or not event.instance.running:
        return ()
    return (Stop(event.instance.attempt, task.desired.spec.stop_grace_s),)


def describe_end(instance: Instance) -> str:
    """Return a message that describes how a task's process or container exited."""
    if instance.message:
        return instance.message
    if instance.signal:
        return f"ended by signal {instance.signal}"
    return f"exited with code {instance.exit_code}"


Handler = Callable[[LocalTask, Any, Moment], Outcome]

# Unlisted combinations use `_keep`, which records the event but takes no action. Discovered and Interrupted apply
# only in RUNNING. FenceExpired stops the attempt in STARTING, RUNNING and STOPPING.
#
#          Assigned     StopRequested Unlisted Started    StartFailed  Exited  BackoffOver Message Probed     Adopted
# ACCEPTED start        STOPPED       STOPPED                                                                 start
# STARTING record/stop  STOPPING      STOPPING RUNNING    BACKOFF/FAIL ended               update             started?
# RUNNING  restart/stop STOPPING      STOPPING                         ended               update  ready/stop watch
# BACKOFF  start/stop   STOPPED       STOPPED                                  start/FAIL                     wait
# STOPPING                                     stop again STOPPED      STOPPED             update             stop
# final                                                                                                       remove
_TABLE: dict[tuple[TaskState, type[Any]], Handler] = {
    (_S.ACCEPTED, Assigned): _assigned,
    (_S.ACCEPTED, StopRequested): _stop_requested,
    (_S.ACCEPTED, Unlisted): _unlisted,
    (_S.ACCEPTED, Adopted): _adopted_accepted,
    (_S.STARTING, Assigned): _assigned,
    (_S.STARTING, StopRequested): _stop_requested,
    (_S.STARTING, Unlisted): _unlisted,
    (_S.STARTING, Started): _started,
    (_S.STARTING, StartFailed): _start_failed,
    (_S.STARTING, Exited): _exited,
    (_S.STARTING, StatusMessageChanged): _status_message_changed,
    (_S.STARTING, Adopted): _adopted_starting,
    (_S.RUNNING, Assigned): _assigned,
    (_S.RUNNING, StopRequested): _stop_requested,
    (_S.RUNNING, Interrupted): _interrupt,
    (_S.RUNNING, Unlisted): _unlisted,
    (_S.RUNNING, Exited): _exited,
    (_S.RUNNING, StatusMessageChanged): _status_message_changed,
    (_S.RUNNING, Probed): _probed,
    (_S.RUNNING, PagesChecked): _pages_checked,
    (_S.RUNNING, Discovered): _discovered,
    (_S.RUNNING, Annotated): _annotated,
    **{(state, Annotated): _report_hostname for state in _S if state is _S.BACKOFF or is_final(state)},
    (_S.RUNNING, Adopted): _adopted_running,
    (_S.BACKOFF, Assigned): _assigned,
    (_S.BACKOFF, StopRequested): _stop_requested,
    (_S.BACKOFF, Unlisted): _unlisted,
    (_S.BACKOFF, BackoffOver): _backoff_over,
    (_S.BACKOFF, Adopted): _adopted_backoff,
    (_S.STOPPING, Started): _started_while_stopping,
    (_S.STOPPING, StartFailed): _stopped_before_start,
    (_S.STOPPING, Exited): _exited,
    (_S.STOPPING, StatusMessageChanged): _status_message_changed,
    (_S.STOPPING, Adopted): _adopted_stopping,
    **{(state, MemoryExhausted): _memory_exhausted for state in (_S.RUNNING, _S.STOPPING)},
    **{(state, FenceExpired): _fence_expired for state in (_S.STARTING, _S.RUNNING, _S.STOPPING)},
    **{(state, event): _annotated for state in _S if not is_final(state) for event in (Accessed, FenceAcknowledged)},
    (_S.COMPLETED, Adopted): _adopted_final,
    (_S.FAILED, Adopted): _adopted_final,
    (_S.STOPPED, Adopted): _adopted_final,
}
