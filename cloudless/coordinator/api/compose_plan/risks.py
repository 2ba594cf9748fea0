"""Run the safeguards that do not depend on a checkout."""

from __future__ import annotations

from cloudless.coordinator.identity.caller import is_viewer
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.releases.history import find_deployed_source, list_removed_services
from cloudless.core.compose.releases.services import get_service_name, list_services
from cloudless.core.compose.safeguards.empty_values import find_empty_values
from cloudless.core.compose.safeguards.passwords import find_changed_passwords
from cloudless.core.compose.safeguards.risk import Risk
from cloudless.core.manifest import redact_record
from cloudless.core.model import ReleaseSource
from cloudless.core.state import View


def find_variable_risks(view: View, desired: DesiredProject) -> list[Risk]:
    namespace, manifests = desired.conversion.namespace, desired.conversion.manifests
    records = [*list_removed_services(view, namespace), *list_services(view, namespace).values()]
    if is_viewer():  # The result would otherwise confirm a guessed password.
        records = [redact_record(record) for record in records]
    deployed = {get_service_name(record): record.spec for record in records}
    last = find_deployed_source(view, namespace) or ReleaseSource()
    return [
        *find_empty_values(desired.project.inputs, manifests, deployed, last),
        *find_changed_passwords(desired.project.inputs, manifests, deployed),
    ]
