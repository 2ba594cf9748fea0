"""Apply the safeguards to a deployment from a checkout, report its effects, and request the confirmations."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from cloudless.client.compose.conversion_notes import warn_about_services
from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.identity.source_location import detect_origin
from cloudless.client.compose.safeguards.database_changes import check_databases
from cloudless.client.compose.safeguards.fact_collection import add_checkout_facts
from cloudless.client.compose.safeguards.folder_deletions import describe_deletion
from cloudless.client.progress import report, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.safeguards.checkout_changes import find_renamed_project
from cloudless.core.compose.safeguards.detached_volumes import describe_adoptions, describe_reused_volumes
from cloudless.core.compose.safeguards.facts import SafeguardFacts
from cloudless.core.compose.safeguards.risk import RENAME_REMEDY
from cloudless.core.compose.safeguards.table import list_risks, list_violations
from cloudless.core.reason_codes import ReasonCode
from cloudless.errors import Conflict
from cloudless.rpc.v1.workload_pb2 import ApplyResult


def require_no_violation(facts: SafeguardFacts) -> None:
    if violations := list_violations(facts):
        raise violations[0].error


@contextmanager
def explain_conflicts(client: Client, prepared: PreparedProject, facts: SafeguardFacts) -> Iterator[None]:
    """A renamed project conflicts with its own host names and ports. Choosing others would start an empty site."""
    try:
        yield
    except Conflict as error:
        if not prepared.preview:
            facts = add_checkout_facts(client, prepared, facts, {}, ())
            error.hint = "; ".join(map(str, find_renamed_project(facts))) or error.hint
        raise


def confirm_risks(
    invocation: Invocation, prepared: PreparedProject, facts: SafeguardFacts, dry_run: Mapping[str, ApplyResult]
) -> None:
    """Report the warnings and the effects of a deployment, and request a confirmation of its risks."""
    risks = list_risks(facts)
    warn_about_services({service: _list_lasting_warnings(facts, result) for service, result in dry_run.items()})
    report_effects(invocation.client, prepared, facts)
    invocation.review.confirm(risks)


def confirm_built_databases(
    invocation: Invocation, prepared: PreparedProject, facts: SafeguardFacts, renewed: Collection[str] = ()
) -> None:
    """Review the risks that could not be known before the images were built."""
    if prepared.preview:
        return
    found = check_databases(
        invocation.client, prepared, converts_data=facts.converts_data, is_built=True, renewed=renewed
    ).risks
    if found:
        facts = replace(facts, database_risks=[*facts.database_risks, *found])
        invocation.review.confirm(list_risks(facts))


def report_effects(client: Client, prepared: PreparedProject, facts: SafeguardFacts) -> None:
    """Report the effects that need no confirmation."""
    checkout = facts.checkout
    if checkout.origin_warning and not checkout.changed_services:
        warn(f"{checkout.origin_warning}; {RENAME_REMEDY}")
    if prepared.cluster.record.origins and not checkout.origin_warning:
        latest = prepared.cluster.record.origins[0]
        if latest != detect_origin(client, prepared.project.directory):
            report(f"note: project {prepared.project.name} was last deployed by {latest.user} from {latest}")
    for note in (*describe_adoptions(facts.volumes), *describe_reused_volumes(facts.volumes)):
        report(f"note: {note}")
    for deletion in checkout.folder_deletions:
        if deletion.paths:
            warn(describe_deletion(deletion))


def _list_lasting_warnings(facts: SafeguardFacts, result: ApplyResult) -> list[str]:
    """Omit the warnings about outdated values and the layout of convertible data, which `up` handles itself."""
    resolved = ReasonCode.OUTDATED_VALUES.select(result.warnings, result.reason_codes)
    moved = ReasonCode.MOUNT_MOVED.select(result.warnings, result.reason_codes)
    convertible = facts.convertible_volumes
    return [text for text in result.warnings if text not in resolved and moved.get(text) not in convertible]
