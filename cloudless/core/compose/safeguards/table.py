"""The ordered table of safeguards, and the functions that apply it.

A requirement stops a deployment, and no option overrides it. A risk needs a confirmation.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import NamedTuple

from cloudless.core.compose.safeguards import (
    bind_mount_changes,
    checkout_changes,
    console_changes,
    hidden_data,
    requirements,
)
from cloudless.core.compose.safeguards.cloned_data import find_online_clones
from cloudless.core.compose.safeguards.detached_volumes import find_stranded_data
from cloudless.core.compose.safeguards.empty_values import find_empty_values
from cloudless.core.compose.safeguards.exposure import find_exposed_services
from cloudless.core.compose.safeguards.facts import FrontEnd, SafeguardFacts
from cloudless.core.compose.safeguards.folder_deletions import find_deleted_files
from cloudless.core.compose.safeguards.missing_secrets import find_missing_secrets
from cloudless.core.compose.safeguards.older_defaults import find_closed_service_ports
from cloudless.core.compose.safeguards.passwords import find_changed_passwords
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.errors import UserError


class Requirement(NamedTuple):
    """`require` raises UserError. `console_hint` replaces a hint that names a command.

    With `stops_plan`, `compose plan` fails too. Otherwise, it shows the error as a warning.
    """

    require: Callable[[SafeguardFacts], None]
    front_ends: FrontEnd
    console_hint: str = ""
    stops_plan: bool = False


class Violation(NamedTuple):
    error: UserError
    stops_plan: bool


class RiskRule(NamedTuple):
    find: Callable[[SafeguardFacts], Iterable[Risk]]
    front_ends: FrontEnd


def _find_detached_volumes(facts: SafeguardFacts) -> Iterator[Risk]:
    """A new major version may need another mount path. The remedy is then the conversion, and not the old path."""
    lasting = find_stranded_data(facts.volumes, facts.convertible_volumes)
    yield from lasting
    if facts.convertible_volumes and not facts.converts_data:
        for risk in find_stranded_data(facts.volumes):
            if risk not in lasting:
                yield replace(risk, remedy="`cloudless up --upgrade-data` also moves the data to the new path")


def _find_variable_changes(facts: SafeguardFacts) -> Iterator[Risk]:
    inputs = facts.desired.project.inputs
    deployed = {service: record.spec for service, record in facts.previous.items()}
    yield from find_empty_values(inputs, facts.manifests, deployed, facts.last_source)
    yield from find_changed_passwords(inputs, facts.manifests, deployed)


def _find_database_changes(facts: SafeguardFacts) -> Iterator[Risk]:
    for found in facts.database_risks:
        is_about_mount = found.risk.kind is RiskKind.EMPTY_VOLUME
        yield replace(found.risk, volumes=((facts.observed.namespace, found.volume),) if is_about_mount else ())


_CLI = FrontEnd.CHECKOUT | FrontEnd.PREVIEW
_PRODUCTION = FrontEnd.CHECKOUT | FrontEnd.CONSOLE
_ALL = _CLI | FrontEnd.CONSOLE

SAFEGUARDS: tuple[Requirement | RiskRule, ...] = (
    Requirement(console_changes.require_services, FrontEnd.CONSOLE),
    Requirement(console_changes.require_no_bind_mounts, FrontEnd.CONSOLE),
    # The CLI checks the next two whenever it opens a project, because they also concern other commands.
    Requirement(
        requirements.require_own_cluster, FrontEnd.CONSOLE, "deploy the project to its own cluster, or correct the ID"
    ),
    Requirement(requirements.require_own_names, FrontEnd.CONSOLE, "rename the service, or delete the workload"),
    Requirement(requirements.require_one_writer, _ALL, "delete the old service first, which keeps its data"),
    Requirement(bind_mount_changes.require_no_hidden_volume, _CLI, stops_plan=True),
    Requirement(requirements.require_docker, _ALL, "install Docker on a node"),
    RiskRule(checkout_changes.find_new_directory, _CLI),
    RiskRule(console_changes.find_unloaded_file, FrontEnd.CONSOLE),
    RiskRule(console_changes.find_replaced_checkout, FrontEnd.CONSOLE),
    RiskRule(_find_detached_volumes, _ALL),
    RiskRule(bind_mount_changes.find_abandoned_checkout, _CLI),
    RiskRule(hidden_data.find_shadowed_folders, _PRODUCTION),
    RiskRule(_find_variable_changes, _PRODUCTION),
    RiskRule(find_missing_secrets, _PRODUCTION),
    RiskRule(hidden_data.find_changed_mounts, _PRODUCTION),
    RiskRule(_find_database_changes, _PRODUCTION),
    RiskRule(find_deleted_files, FrontEnd.CHECKOUT),
    RiskRule(find_exposed_services, _PRODUCTION),
    RiskRule(find_closed_service_ports, _PRODUCTION),
    RiskRule(find_online_clones, _PRODUCTION),
    RiskRule(hidden_data.find_removed_services, _PRODUCTION),
    RiskRule(console_changes.find_removed_mounts, FrontEnd.CONSOLE),
    RiskRule(checkout_changes.find_renamed_project, FrontEnd.CHECKOUT),
    RiskRule(checkout_changes.find_stale_project_copies, FrontEnd.CHECKOUT),
    RiskRule(checkout_changes.find_private_override, FrontEnd.CHECKOUT),
    RiskRule(checkout_changes.find_older_commit, FrontEnd.CHECKOUT),
    RiskRule(checkout_changes.find_replaced_secrets, _CLI),
)


def list_violations(facts: SafeguardFacts) -> list[Violation]:
    violations = []
    for row in SAFEGUARDS:
        if not isinstance(row, Requirement) or facts.front_end not in row.front_ends:
            continue
        try:
            row.require(facts)
        except UserError as error:
            if facts.front_end is FrontEnd.CONSOLE and row.console_hint:
                error.hint = row.console_hint
            violations.append(Violation(error, row.stops_plan))
    return violations


def list_risks(facts: SafeguardFacts) -> list[Risk]:
    """An `empty-volume` risk is omitted if earlier rules have reported all of its volumes."""
    risks: list[Risk] = []
    for row in SAFEGUARDS:
        if not isinstance(row, RiskRule) or facts.front_end not in row.front_ends:
            continue
        reported = {volume for risk in risks for volume in risk.volumes}
        risks += (risk for risk in row.find(facts) if not _is_repeated(risk, reported))
    return risks


def _is_repeated(risk: Risk, reported: set[tuple[str, str]]) -> bool:
    return risk.kind is RiskKind.EMPTY_VOLUME and bool(risk.volumes) and reported.issuperset(risk.volumes)
