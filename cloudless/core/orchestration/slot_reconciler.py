"""Fill the slots of one living workload. What is decided follows from who is in a slot::

    nobody                      start a task, unless the back-off of the last one still runs
    a task that is done         nothing; anything else in the slot is stopped
    a staying task              nothing; whatever else is in the slot stops once this one runs and is ready
    a task of a lost node       stop it and start another in the same plan; if no node fits, it stays wanted,
                                so that it lives on should its node return (not if the node was removed).
                                `reconcile` may let it stay wanted beside the new one
    a task of a draining node   start another; the old one stops once that one is available. If no node fits, it
                                stops as far as enough stay available, and else when the drain's time is over. Jobs
                                may finish until then
                                RECREATE, jobs that run once (NEVER), and who writes to a directory that stays: if a
                                node fits, the old one stops, and the other starts when it has ended
    a task with a successor     (`rebalance`) it stops once that one is available. If the successor goes, or is not
                                available in time, it simply stays
    an outdated task            as the strategy says; RECREATE: all stop, and nothing starts before they ended

A slot with persistent volumes (`core.volumes.binding`) can be filled on their node only. So its task stays while that
node would not take another, and waits for a node that is silent, until a person releases the volume.

What is outdated depends on the generation that the slot aims at: a rollout may hold slots back (`course`).

A rolling update replaces outdated tasks slot by slot, within two bounds. At most `rollout.surge_of(replicas)`
tasks more than `replicas` hold a place: wanted ones, and outdated ones that are still ending. At least
`rollout.available_least(replicas)` slots are available: done, or with a task that is (`readiness`). Outdated tasks
that do not run are stopped at once, as that costs nothing; those that run and are not ready, as far as there would be
enough available ones were they all ready. A start that waits for its back-off counts as if it held a place: a template
that fails does not spread. Beside the old ones (BLUE_GREEN) a second task may stand in every slot, and none is stopped.

Beyond the bounds: a drain adds one task for each it moves, so does a rebalance, and tasks of an unreachable node do not
count once they are given up, though they may run there until the node is reached again.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from cloudless.core.model import RestartCondition, RolloutStrategy, TaskState
from cloudless.core.orchestration.absence import GONE_S
from cloudless.core.orchestration.census import Occupant, Slot, tasks_of
from cloudless.core.orchestration.changes import (
    Template,
    build_task_id,
    create_task,
    newest_by_slot,
    stop_task,
)
from cloudless.core.orchestration.course import without_surge, writes_alone
from cloudless.core.orchestration.ending import describe_end
from cloudless.core.orchestration.leaving import StopPlanner
from cloudless.core.orchestration.placement_requests import build_placement_request
from cloudless.core.orchestration.reconcile import may_return
from cloudless.core.orchestration.revisions import find_template
from cloudless.core.orchestration.slots import are_calm, choose_slots, list_numbers, vacant_slots
from cloudless.core.orchestration.volumes.first_node import Choice, choose_first_node
from cloudless.core.orchestration.volumes.folder_times import find_folder_times
from cloudless.core.orchestration.volumes.image_volumes import (
    find_lost_image_volume,
    find_previous_node,
    find_slot_binding,
    has_database,
)
from cloudless.core.orchestration.wants import Leaver, Want, want_instead, want_vacant, why_lost
from cloudless.core.scheduling import (
    Diagnosis,
    Home,
    Placed,
    PlacementRequest,
    find_preemption,
    find_standing_obstacle,
    place,
    priority_words,
)
from cloudless.core.tasks.network_drives import Place, find_places
from cloudless.core.tasks.template import build_task_spec
from cloudless.core.text.qualified import qualified
from cloudless.core.volumes.binding import Binding, bind, find_given_up, find_predecessor
from cloudless.core.volumes.copies import find_unheard
from cloudless.core.volumes.drives import find_wait, find_writers

CLAIMS_MAX = 10
"""Tasks of one workload that lower priorities make room for in one plan; the next ones have their turn after that."""
_ANY_NODE = Choice()


@dataclass(slots=True)
class SlotReconciler(StopPlanner):
    """A workload's plan in the making; `fill` makes it. `claims` counts tasks that lower priorities make room for."""

    unplaced: list[tuple[int, Diagnosis]] = field(default_factory=list)
    claims: int = 0
    _newest: dict[int, int] | None = None
    _templates: dict[int, Template] = field(default_factory=dict)
    _making: set[str] = field(default_factory=set)
    _written: set[Place] = field(default_factory=set)
    _choices: dict[int, Choice] = field(default_factory=dict)

    def fill(self) -> None:
        """Decide everything."""
        spec = self.workload.record.spec
        for task in self.census.foreign:
            if task.active:
                self.capacity.leave(task)
                self.changes.append(stop_task(task, self.decider, "it belongs to an earlier workload of this name"))
        kept, surplus = choose_slots(self.census, spec.replicas)
        self._end_given_up(kept)
        if (
            not (self.census.stopping or self._stopped)
            and len(kept) == len(self.census.slots) == spec.replicas
            and are_calm(kept)
        ):
            self._wait_for_availability(kept)
            return  # most plans are of a workload that is as it should be
        for slot in surplus:
            self._stop_all(slot.occupants, f"scaled down to {spec.replicas}")
        recreate = spec.rollout.strategy is RolloutStrategy.RECREATE
        if recreate:
            outdated = [Leaver(slot, o) for slot in kept for o in self._present(slot) if o.outdated]
            self._stop_all([one.occupant for one in outdated if self._can_be_followed(one)], "outdated")
        self._wait_for_loss(o for slot in kept for o in self._present(slot))
        self._wait_for_availability(kept)
        self._end_drains(kept)
        self._end_before_database(kept)
        leavers = self._let_finish([leaver for slot in kept if (leaver := self._settle(slot)) is not None])
        emptied = [slot for slot in kept if slot.ending.done is None and not self._present(slot)]
        vacant = sorted((*emptied, *vacant_slots(self.census, kept, spec.replicas)), key=lambda slot: slot.number)
        self._declare_staying(kept)
        if recreate:
            self._recreate(leavers, vacant)
        else:
            self._roll(kept, leavers, vacant)

    def _end_given_up(self, kept: Sequence[Slot]) -> None:
        """Stop tasks whose volume a person has given up: what they have written since is lost with it."""
        for occupant in [o for slot in kept for o in slot.occupants if o.task.desired.volume_ids]:
            if why := find_given_up(self.view, occupant.task) or find_lost_image_volume(self.view, occupant):
                self._stop(occupant, why)

    def _end_before_database(self, kept: Sequence[Slot]) -> None:
        """Stop an outdated task whose replacement waits for it because a database was found in their image volume."""
        record = self.workload.record
        for slot in () if self.course.beside else kept:
            present = self._present(slot)
            if len(present) > 1 and has_database(self.view, record.namespace, record.name, slot.number):
                outdated = [occupant for occupant in present if occupant.outdated]
                self._stop_all(outdated if len(outdated) < len(present) else (), "its replacement needs its database")

    def _let_finish(self, leavers: list[Leaver]) -> list[Leaver]:
        """Return those without the jobs that have time until their node has to be empty: begun anew they lose work."""
        if self.workload.record.spec.restart_policy.condition is RestartCondition.ALWAYS:
            return leavers
        busy = [leaver for leaver in leavers if _is_drain_move(leaver.occupant) and leaver.occupant.leaves_in_s]
        if busy:
            self.waiting.append(f"{len(busy)} tasks on draining nodes may finish until the deadline")
        return [leaver for leaver in leavers if leaver not in busy]

    def _recreate(self, leavers: Sequence[Leaver], vacant: Sequence[Slot]) -> None:
        """Fill slots so that no two tasks of one run at a time, nor two templates."""
        ending = [o for o in (*self.census.stopping, *self._stopped.values()) if o.outdated and not o.lost]
        if ending:
            self.waiting.append(f"new tasks start when all old ones have ended; {len(ending)} have not")
            self._wait_for_loss(ending)
            return
        self._start([want_instead(leaver) for leaver in leavers if leaver.occupant.lost])
        self._vacate([leaver for leaver in leavers if not leaver.occupant.lost])
        ready, _ = self._resumable(self._left_by_all(vacant))
        self._start([want_vacant(slot) for slot in ready])

    def _left_by_all(self, vacant: Sequence[Slot]) -> list[Slot]:
        """Return those of the slots whose tasks have ended, not only been told to stop."""
        ending = [o for o in (*self.census.stopping, *self._stopped.values()) if not o.lost]
        held = {occupant.task.desired.slot for occupant in ending}
        later = [slot for slot in vacant if slot.number in held]
        if later:
            self.waiting.append(f"slots {list_numbers(later)} are filled when their tasks have ended")
            self._wait_for_loss(ending)
        return [slot for slot in vacant if slot.number not in held]

    def _vacate(self, leavers: Sequence[Leaver]) -> None:
        """Stop tasks that have to leave their nodes, if there is room elsewhere; they start there after that."""
        leavers = [leaver for leaver in leavers if self._say_waiting(leaver.slot, self._binding(leaver.slot).waits)]
        requests = [self._request(want_instead(leaver)) for leaver in leavers]
        outcomes = place(requests, self.view, self.capacity) if requests else ()
        for leaver, outcome in zip(leavers, outcomes, strict=True):
            if isinstance(outcome, Placed):
                self._stop(leaver.occupant, leaver.occupant.why_leave)
            else:
                self.unplaced.append((leaver.slot.number, outcome.diagnosis))

    def _roll(self, kept: Sequence[Slot], leavers: Sequence[Leaver], vacant: Sequence[Slot]) -> None:
        record = self.workload.record
        spec, replicas = record.spec, record.spec.replicas
        alone = writes_alone(spec) or any(
            has_database(self.view, record.namespace, record.name, slot.number) for slot in (*kept, *vacant)
        )
        rollout = without_surge(spec.rollout) if alone else spec.rollout
        budget = replicas + rollout.surge_of(replicas) - self._held(kept)
        budget -= len(self._start([want_instead(leaver) for leaver in leavers if leaver.occupant.lost]))
        movers = [leaver for leaver in leavers if _is_drain_move(leaver.occupant)]
        if spec.restart_policy.condition is RestartCondition.NEVER or alone:
            if spec.restart_policy.condition is not RestartCondition.NEVER:
                going = self._dispensable(kept, [leaver.occupant for leaver in movers], rollout)
                movers = [leaver for leaver in movers if leaver.occupant in going]
            self._vacate(movers)  # neither a job that is to run once nor who writes may run twice at a time
            vacant = self._left_by_all(vacant)
        else:
            started = self._start([want_instead(leaver) for leaver in movers])
            self._stop_movers(kept, [leaver.occupant for leaver in movers if leaver.slot.number not in started])

        ready, held_back = self._resumable(vacant)
        budget -= held_back
        now, later = ready[: max(0, budget)], ready[max(0, budget) :]
        budget -= len(self._start([want_vacant(slot) for slot in now]))
        if later:
            self.waiting.append(f"slots {list_numbers(later)} are filled when old tasks have ended")

        updates = sorted(leavers, key=lambda leaver: not leaver.occupant.draining)  # those have to go anyway
        outdated = {leaver.slot.number: leaver for leaver in updates if _is_update(leaver.occupant)}
        ready, held_back = self._resumable([leaver.slot for leaver in outdated.values()])
        budget = 0 if alone and not self.course.beside else budget - held_back
        started = self._start([Want(s, f"update to generation {s.target}") for s in ready[: max(0, budget)]])
        left = [leaver for number, leaver in outdated.items() if number not in started]
        if not self.course.beside:
            followed = [leaver.occupant for leaver in left if self._can_be_followed(leaver)]
            self._stop_first(kept, followed, rollout.available_least(replicas))

    def _can_be_followed(self, leaver: Leaver) -> bool:
        """Return whether the next task could start where the slot's volumes are: the old one has to end before."""
        binding = self._binding(leaver.slot)
        if binding.waits or binding.place is None:
            return self._say_waiting(leaver.slot, binding.waits)
        request, node_id = self._request(Want(leaver.slot, "")), binding.place.node_id
        node, room = self.view.nodes.get(node_id), self.capacity.nodes.get(node_id)
        if node is None or node.info is None or room is None:
            return True
        obstacle = find_standing_obstacle(request, node)
        lacks = request.requests.lacking(room.free + leaver.occupant.task.desired.spec.requests)
        why = obstacle.one if obstacle is not None else f"lacks {' and '.join(lacks)} for the next one" if lacks else ""
        task_id, volume = leaver.occupant.task.id, binding.place.volume
        return self._say_waiting(
            leaver.slot, why and f"task {task_id} stays: node {node_id} has volume {volume} and {why}"
        )

    def _say_waiting(self, slot: Slot, why: str) -> bool:
        """Say why nothing is done about a slot; return whether there is no reason."""
        if why:
            self.waiting.append(f"slot {slot.number}: {why}")
        return not why

    def _held(self, kept: Sequence[Slot]) -> int:
        """Count the tasks that hold a place in a rolling update."""
        held = 0
        for slot in kept:
            present = [o for o in self._present(slot) if not o.lost]
            moved = any(o.staying for o in present) and any(_is_drain_move(o) or o.moving for o in present)
            held += len(present) - (1 if moved else 0)
        ending = [o for o in (*self.census.stopping, *self._stopped.values()) if o.absent_s is None]
        newest = self.workload.record.task_generation  # a slot that is held back calls an older one up to date
        return held + sum(1 for occupant in ending if occupant.task.desired.task_generation != newest)

    def _resumable(self, slots: Sequence[Slot]) -> tuple[list[Slot], int]:
        """Return the slots that may be filled now, and how many wait for their back-off."""
        if self.course.awaits:
            slots = [slot for slot in slots if slot.target != self.workload.record.task_generation]
        ready = [slot for slot in slots if slot.ending.resume_in_s <= 0]
        for slot in slots:
            ending = slot.ending
            if ending.resume_in_s > 0 and ending.last is not None:
                self.deadlines.append(ending.resume_in_s)
                self.waiting.append(
                    f"slot {slot.number}: {ending.last.id} ended ({describe_end(ending.last)}), "
                    f"{ending.ends} in a row; next start in {ending.resume_in_s:.0f} s"
                )
        return ready, len(slots) - len(ready)

    def _start(self, wants: Sequence[Want]) -> frozenset[int]:
        """Find a node for each wanted task; return the numbers of the slots that get one."""
        wants = [want for want in wants if self._may_start(want)]
        if not wants:
            return frozenset()
        started: set[int] = set()
        hopeless: set[int] = set()  # what gets no room once gets none in this plan, and looking for it is dear
        outcomes = place([self._request(want) for want in wants], self.view, self.capacity)
        for want, outcome in zip(wants, outcomes, strict=True):
            number = want.slot.number
            if isinstance(outcome, Placed):
                started.add(number)
                template, task_id = self._template(want.slot.target), outcome.request.seed
                start = create_task(
                    self.workload, template, task_id, number, outcome.node_id, self.decider, want.reason
                )
                times_ms = find_folder_times(
                    self.view, self.workload.record, template.generation, template.spec.volumes
                )
                self.changes.append(bind(self.view, start, self._binding(want.slot), times_ms))
            else:
                self.unplaced.append((number, outcome.diagnosis))
                self._say_silent(want.slot, outcome.request.home)
                if outcome.request.generation not in hopeless and not self._make_way(number, outcome.request):
                    hopeless.add(outcome.request.generation)
            self._give_up(want, placed=isinstance(outcome, Placed))
        return frozenset(started)

    def _binding(self, slot: Slot) -> Binding:
        """Return what the slot's persistent volumes mean for its next task."""
        template = self._template(slot.target)
        return find_slot_binding(self.view, self.workload.record, template, slot.number, self.census.silent_s)

    def _may_start(self, want: Want) -> bool:
        """Return whether the slot's volumes let a task start now; of one that is shared only the first makes it."""
        binding = self._binding(want.slot)
        made = sorted(self._making.intersection(binding.fresh))
        why = binding.waits or (f"volume {made[0]} is being made" if made else "")
        if not why and any(volume.exclusive for volume in self._template(want.slot.target).spec.volumes):
            why = find_predecessor(self.view, binding)
        may = self._say_waiting(want.slot, why or self._choose(want.slot, binding).waits)
        self._making.update(binding.fresh if may else ())
        return may and self._may_write(want.slot)

    def _may_write(self, slot: Slot) -> bool:
        """Return whether nobody else may still write to the network drives of a slot's next task."""
        spec, record = self._template(slot.target).spec, self.workload.record
        if not any(volume.on_drive for volume in spec.volumes):
            return True
        tasks = tasks_of(self.view, record.namespace, record.name)
        writers = find_writers(tasks, record.name, spec.volumes, slot.number)
        wait = find_wait(self.view, writers, self.census.silent_s)
        if wait is not None:
            self.deadlines.extend([] if wait.over_in_s is None else [wait.over_in_s])
            return self._say_waiting(slot, wait.words)
        places = find_places(spec, slot.number)
        if places and (unheard := find_unheard(self.view)):
            nodes = ", ".join(unheard[:5])
            return self._say_waiting(
                slot,
                f"node {nodes} has not been heard since the state was restored from a backup, and may run a later task "
                "that writes to its network drive; `cloudless node remove` gives a node up",
            )
        if not self._written.isdisjoint(places):
            return self._say_waiting(slot, "another task is to write to its network drive: one at a time may")
        self._written |= places
        return True

    def _say_silent(self, slot: Slot, home: Home | None) -> None:
        """Say what a person can do if the data are gone: no time-out decides that."""
        if home is None:
            return
        node = self.view.nodes.get(home.node_id)
        volume = qualified(self.workload.record.namespace, home.volume)
        release = f"`cloudless volume release {volume}` starts with an empty volume"
        if node is None or not node.reachable:
            why = f"waits for node {home.node_id}, which has volume {home.volume}; if it is lost for good, {release}"
            self._say_waiting(slot, why)
        elif node.info is not None and node.info.agent_id != home.agent_id:
            self._say_waiting(slot, f"node {home.node_id} has lost the disk with volume {home.volume}; {release}")

    def _make_way(self, number: int, request: PlacementRequest) -> bool:
        """Let tasks of lower priority make room, if the settings allow it and it helps, and reserve that room."""
        if not self.capacity.settings.preemption or self.claims >= CLAIMS_MAX:
            return False
        preemption = find_preemption(request, self.capacity, self.view)
        if preemption is None:
            return False
        self.claims += 1
        self.capacity.reserve(request, preemption.node)
        for victim in preemption.victims:
            self.capacity.leave(victim)
            self.changes.append(stop_task(victim, self.decider, priority_words(request, self.view, victim)))
        count = len(preemption.victims) + preemption.leaving
        self.waiting.append(f"slot {number} gets node {preemption.node.id} when {count} tasks there have ended")
        return True

    def _give_up(self, want: Want, *, placed: bool) -> None:
        old = want.instead_of
        if old is None:
            return
        if placed and may_return(self.workload.record, old):
            return
        if placed or old.absent_s == GONE_S:
            self._stop(old, why_lost(old))
        else:
            node_id = old.task.desired.node_id
            self.waiting.append(f"task {old.task.id} stays wanted on node {node_id}, which may return: no other fits")

    def _request(self, want: Want) -> PlacementRequest:
        last = want.slot.ending.last
        avoid = (last.desired.node_id,) if last is not None and last.state is TaskState.FAILED else ()
        task_id = build_task_id(self.view, self.workload, want.slot.number, self._newest_in(want.slot))
        template, binding = self._template(want.slot.target), self._binding(want.slot)
        request = build_placement_request(self.workload.record, template, task_id, avoid, binding)
        if previous := find_previous_node(self.view, self.workload.record, template, want.slot.number, binding):
            return replace(request, avoid=tuple(sorted(self.capacity.nodes.keys() - {previous})))
        return replace(request, avoid=others) if (others := self._choose(want.slot, binding).avoid) else request

    def _choose(self, slot: Slot, binding: Binding) -> Choice:
        """Return where a slot's task is to run if it makes the first claim of a group."""
        if binding.group is None:
            return _ANY_NODE
        if slot.target not in self._choices:
            request = build_placement_request(self.workload.record, self._template(slot.target), "")
            self._choices[slot.target] = choose_first_node(self.view, self.capacity, request, binding.group)
        return self._choices[slot.target]

    def _template(self, generation: int) -> Template:
        """Return the template of a generation, or the workload's own where that one is not known any more."""
        held = self._templates.get(generation)
        if held is None:
            record = self.workload.record
            spec = find_template(self.view, record, generation)
            known = Template(record.task_generation, build_task_spec(record.spec))
            held = self._templates[generation] = known if spec is None else Template(generation, spec)
        return held

    def _newest_in(self, slot: Slot) -> int:
        if self._newest is None:
            self._newest = newest_by_slot(self.view, self.workload)
        return self._newest.get(slot.number, 0)

    def _declare_staying(self, kept: Sequence[Slot]) -> None:
        record = self.workload.record
        where: dict[int, list[str]] = {record.task_generation: []}
        for occupant in (o for slot in kept for o in self._present(slot) if o.staying):
            where.setdefault(occupant.target, []).append(occupant.task.desired.node_id)
        for generation, node_ids in where.items():
            self.capacity.count_staying((record.namespace, record.name, generation), node_ids)


def _is_drain_move(occupant: Occupant) -> bool:
    return occupant.draining and not occupant.outdated and not occupant.lost


def _is_update(occupant: Occupant) -> bool:
    return occupant.outdated and not occupant.lost
