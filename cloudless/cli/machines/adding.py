"""Add hosts to the cluster: look at each, bring this version of cloudless there, and have it install its services.

::

    connect     one after the other, since ssh may ask the person something
    look        all at once; nothing is changed before every name is known to be free
    programs    new hosts, all at once
    found       a new cluster, on the first host
    renew       hosts whose services restart, one after the other: those in the cluster, and all with a coordinator
    join        all others at once; the cluster takes coordinators in turn, and the second votes when a third has come

A host that fails does not hold up the others, unless it is a coordinator that was in the cluster. What is done already
is found done when the command is run again.
"""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property

import click

from cloudless.cli.machines.bundle import Bundle, make_bundle
from cloudless.cli.machines.founding import sign_in_at
from cloudless.cli.machines.installing import AGENT, COORDINATOR, Wish, bring_programs, install
from cloudless.cli.machines.machine import Machine
from cloudless.cli.machines.membership import Membership, ask_membership
from cloudless.cli.machines.survey import LOOK, read_host
from cloudless.cli.options.values import Options
from cloudless.errors import AlreadyExists, CloudlessError, InvalidSpec, Problem, Unavailable
from etcd.find import EtcdNotFound, Search, find

AT_ONCE_MAX = 8


@dataclass
class Adding:
    """One run over several hosts."""

    options: Options
    wish: Wish
    machines: Sequence[Machine]
    membership: Membership | None = None

    @cached_property
    def bundle(self) -> Bundle:
        """Return what hosts without this build get."""
        etcd = None
        if self.wish.role == COORDINATOR:
            click.echo("looking for an etcd to send along", err=True)
            with suppress(EtcdNotFound):  # the host looks for one itself
                etcd = find(Search()).path
        click.echo("packing cloudless as it is installed here", err=True)
        return make_bundle(os.environ, etcd)

    def run(self) -> None:
        """Add all hosts; afterwards each machine has its fault or none."""
        if self.membership is None and not self.wish.founder:
            self.membership = ask_membership(self.options)
        for machine in self.machines:
            _try(machine, lambda machine: machine.ssh.open())
        _each(self.machines, self._look)
        self._refuse_taken_names()
        self._refuse_second_cluster()
        if all(machine.fault for machine in self.machines):
            return
        _ = self.bundle  # before threads ask for it
        first = self.machines[0] if self.wish.founder else None
        held = [machine for machine in self.machines if self._restarts(machine) and machine is not first]
        new = [machine for machine in self.machines if machine not in held]
        _each(new, lambda machine: bring_programs(machine, self.bundle))
        if first is not None:
            self._found(first)
        self._renew_all(held)
        _each([machine for machine in new if machine is not first], self._join)

    def _restarts(self, machine: Machine) -> bool:
        """Return whether a service there restarts whose like must not restart elsewhere at the same time."""
        return machine.host is not None and bool({self.wish.role, COORDINATOR} & machine.host.held.keys())

    def _look(self, machine: Machine) -> None:
        answer = machine.ssh.run("sh -s", LOOK.encode())
        machine.host = host = read_host(answer.out, time.time())
        machine.id = self.wish.name or {**host.former, **host.held}.get(self.wish.role, "") or host.name
        if not machine.id:
            raise InvalidSpec([Problem("--name", "must be given: the host has no name of its own")])

    def _refuse_taken_names(self) -> None:
        """Refuse a second host of one name: its token would take over the identity of the first."""
        taken = self.membership.taken[self.wish.role] if self.membership else ()
        times = Counter(machine.id for machine in self.machines if not machine.fault)
        for machine in self.machines:
            if machine.fault or machine.host is None:
                continue
            if times[machine.id] > 1:
                cure = "add them one after the other, each with its own --name"
                machine.fail(AlreadyExists(f"{times[machine.id]} of these hosts are called {machine.id}", hint=cure))
            elif machine.id in taken and self.wish.role not in {**machine.host.former, **machine.host.held}:
                cure = "give this host its own name with --name"
                machine.fail(AlreadyExists(f"the cluster has another {self.wish.role} called {machine.id}", hint=cure))

    def _refuse_second_cluster(self) -> None:
        """Refuse to start a cluster beside that of the other hosts: the first one may have lost what it had."""
        first, *others = self.machines
        if not self.wish.founder or first.host is None or COORDINATOR in first.host.held:
            return
        members = [other.ssh.target for other in others if other.host and COORDINATOR in other.host.held]
        if not members:
            return
        what = f"{first.ssh.target} would start a second cluster: {', '.join(members)} has one already"
        cure = "to add to that one: --coordinator instead of --new-cluster; if it is gone, uninstall its "
        for machine in self.machines:
            if not machine.fault:
                machine.fail(
                    AlreadyExists(what, hint=f"{cure}coordinators with --force, and remove their settings and data")
                )

    def _renew_all(self, machines: Sequence[Machine]) -> None:
        """Bring hosts up to date one by one. One coordinator that fails is enough: the others keep the majority."""
        failed = False
        for machine in machines:
            coordinates = machine.host is not None and COORDINATOR in machine.host.held
            if machine.fault:
                continue
            if failed and coordinates:
                machine.fail(Unavailable("was left as it is, since another coordinator failed"))
                continue
            _try(machine, self._renew)
            failed = failed or (coordinates and machine.fault is not None)

    def _renew(self, machine: Machine) -> None:
        """Bring a host up to date, and see that it is in this cluster and not in another one."""
        bring_programs(machine, self.bundle)
        if machine.host is None or self.wish.role not in machine.host.held:
            return self._join(machine)
        assert self.membership is not None
        with self.membership.token(self.wish.role, machine.id, machine.ssh.target) as token:
            install(machine, self.wish.role, ["--token", "-", *self.wish.words()], token)
        self._renew_other(machine)

    def _join(self, machine: Machine) -> None:
        known, role = self.membership, self.wish.role
        assert known is not None
        how = ["--join", ",".join(known.coordinators), "--token", "-"]
        how += ["--set", f"ENROL_AT={','.join(known.doors)}"] if known.doors else []
        with known.token(role, machine.id, machine.ssh.target) as token:
            install(machine, role, [*how, *self.wish.words()], token)
        self._renew_other(machine)

    def _renew_other(self, machine: Machine) -> None:
        """Restart the host's other service with the programs that it has now."""
        other = AGENT if self.wish.role == COORDINATOR else COORDINATOR
        if machine.host and other in machine.host.held and not self.wish.with_agent:
            install(machine, other, [])

    def _found(self, machine: Machine) -> None:
        """Start the cluster on the first host, without which there is nothing for the others to join."""
        _try(machine, self._start_cluster)
        for other in self.machines[1:]:
            if machine.fault and not other.fault:
                other.fail(Unavailable(f"{machine.ssh.target} has not started the cluster"))

    def _start_cluster(self, machine: Machine) -> None:
        install(machine, self.wish.role, self.wish.words())
        self._renew_other(machine)
        sign_in_at(machine, self.wish.founder, self.options)
        self.membership = ask_membership(self.options)


def _each(machines: Iterable[Machine], step: Callable[[Machine], None]) -> None:
    with ThreadPoolExecutor(AT_ONCE_MAX) as pool:
        list(pool.map(lambda machine: _try(machine, step), machines))


def _try(machine: Machine, step: Callable[[Machine], None]) -> None:
    """Take a step with a machine that has had no fault so far."""
    if machine.fault:
        return
    try:
        step(machine)
    except CloudlessError as error:
        machine.fail(error)
