"""Apply the safeguards to a deployment from a checkout, report its effects, and request the confirmations."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace

from cloudless.client.compose.conversion_notes import warn_about_services
from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.identity.source_location import detect_origin
from cloudless.client.compose.placement.large_copies import confirm_large_copy
from cloudless.client.compose.project_resources import Values
from cloudless.client.compose.safeguards.checkout_changes import review_concurrent_releases
from cloudless.client.compose.safeguards.database_changes import find_database_risks
from cloudless.client.compose.safeguards.fact_collection import add_checkout_facts, add_volume_facts, collect_facts
from cloudless.client.compose.safeguards.folder_deletions import describe_deletion
from cloudless.client.compose.safeguards.secret_replacements import check_values
from cloudless.client.progress import report, warn
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.safeguards.checkout_changes import find_renamed_project
from cloudless.core.compose.safeguards.detached_volumes import describe_adoptions
from cloudless.core.compose.safeguards.facts import ReplacedSecret
from cloudless.core.compose.safeguards.risk import RENAME_REMEDY, Risk
from cloudless.core.compose.safeguards.table import list_risks, list_violations
from cloudless.core.reason_codes import ReasonCode
from cloudless.errors import Conflict
from cloudless.rpc.v1.workload_pb2 import ApplyResult


class DeploymentReview:
    """The safeguards of one command, which applies the given `services`.

    The `renewed` services get empty anonymous volumes on request.
    """

    def __init__(
        self, deployment: Deployment, desired: DesiredProject, services: Collection[str], renewed: Sequence[str] = ()
    ) -> None:
        self._deployment = deployment
        self._renewed = renewed
        self._facts = collect_facts(deployment, desired, services)
        self.violations = list_violations(self._facts)

    def require_no_violation(self) -> None:
        if self.violations:
            raise self.violations[0].error

    @contextmanager
    def explain_conflicts(self) -> Iterator[None]:
        """A renamed project conflicts with its own host names and ports. Choosing others would start an empty site."""
        try:
            yield
        except Conflict as error:
            if not self._deployment.preview:
                facts = add_checkout_facts(self._deployment, self._facts, {}, ())
                error.hint = "; ".join(map(str, find_renamed_project(facts))) or error.hint
            raise

    def find_risks(self, actions: Mapping[str, str], secrets: Sequence[ReplacedSecret]) -> list[Risk]:
        """`actions` has the dry run's action for each service to be applied."""
        self._facts = add_checkout_facts(self._deployment, self._facts, actions, secrets)
        self._facts = add_volume_facts(self._deployment, self._facts, self._renewed)
        return list_risks(self._facts)

    def confirm(self, values: Values, dry_run: Mapping[str, ApplyResult], *, assume_yes: bool) -> Values:
        """Report the warnings, and request the confirmations. Return the secrets and configs to store."""
        deployment = self._deployment
        values, secrets = check_values(deployment, values)
        risks = self.find_risks({service: result.action for service, result in dry_run.items()}, secrets)
        warn_about_services({service: self._list_lasting_warnings(result) for service, result in dry_run.items()})
        self.report_effects()
        deployment.review.confirm(risks)
        if not assume_yes:
            confirm_large_copy(deployment)
        return values

    def confirm_after_build(self) -> None:
        """Review the risks that could not be known before the images were built."""
        deployment = self._deployment
        found = [] if deployment.preview else find_database_risks(deployment, is_built=True, renewed=self._renewed)
        if found:
            facts = replace(self._facts, database_risks=[*self._facts.database_risks, *found])
            deployment.review.confirm(list_risks(facts))
        review_concurrent_releases(deployment)

    def report_effects(self) -> None:
        """Report the effects that need no confirmation. Call this after `find_risks`."""
        deployment, checkout = self._deployment, self._facts.checkout
        if checkout.origin_warning and not checkout.changed_services:
            warn(f"{checkout.origin_warning}; {RENAME_REMEDY}")
        if deployment.record.origins and not checkout.origin_warning:
            latest = deployment.record.origins[0]
            if latest != detect_origin(deployment.client, deployment.project.directory):
                report(f"note: project {deployment.project.name} was last deployed by {latest.user} from {latest}")
        for note in describe_adoptions(self._facts.volumes):
            report(f"note: {note}")
        for deletion in checkout.folder_deletions:
            if deletion.paths:
                warn(describe_deletion(deletion))

    def _list_lasting_warnings(self, result: ApplyResult) -> list[str]:
        """Omit the warnings about outdated values and the layout of convertible data, which `up` handles itself."""
        resolved = ReasonCode.OUTDATED_VALUES.select(result.warnings, result.reason_codes)
        moved = ReasonCode.MOUNT_MOVED.select(result.warnings, result.reason_codes)
        convertible = self._facts.convertible_volumes
        return [text for text in result.warnings if text not in resolved and moved.get(text) not in convertible]
