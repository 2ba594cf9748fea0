"""Implement `up --upgrade-data`: rehearse the conversion, confirm its downtime, and convert the data."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress

from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.hooks import Confirmation
from cloudless.client.compose.manifest_text import dump_manifests
from cloudless.client.compose.releases.uploads import to_messages
from cloudless.client.operations.artifacts.artifact_push import PushedArtifact
from cloudless.client.operations.backups.volumes.restores import cancel_restore
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.volumes.volume_lookup import get_volume
from cloudless.client.operations.workloads.risks import CHECK_TIMEOUT_S
from cloudless.client.progress import report, report_step
from cloudless.client.transport.rpc_catalog import CONTINUE_DATA_UPGRADE, START_DATA_UPGRADES
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.inventory import strip_missing_references
from cloudless.core.text.durations import format_duration
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import CloudlessError
from cloudless.rpc.v1 import database_check_pb2 as pb

STEP_TIMEOUT_S = 2 * 86_400.0
RESTART_S = 10
"""The usual time to stop the old version and to start the new one."""

Orders = Mapping[str, str]
"""The ID of the started conversion for each volume."""
Statuses = dict[str, pb.ContinueDataUpgradeResponse]


@contextmanager
def upgrade_data(
    invocation: Invocation, prepared: PreparedProject, uploads: Sequence[PushedArtifact], *, assume_yes: bool
) -> Iterator[Orders]:
    """Yield the conversions, which the `with` block must promptly apply. If it does not, the old versions restart."""
    orders = _start(invocation.client, prepared, uploads)
    if not orders:
        report(
            "note: no PostgreSQL database needs a conversion for this deployment; if an earlier one has switched "
            "between Alpine and Debian without a conversion, run `REINDEX DATABASE`"
        )
        yield orders
        return
    try:
        old_ids = {name: get_volume(invocation.client, invocation.namespace, name).volume.id for name in orders}
        with report_step("rehearsal of the upgrade"):
            statuses = _wait(invocation.client, invocation.namespace, orders, convert=False)
        _confirm(invocation, statuses, assume_yes=assume_yes)
        with report_step("conversion of the data"):
            _wait(invocation.client, invocation.namespace, orders, convert=True)
        yield orders
    except BaseException:
        _cancel(invocation, orders)
        raise
    for name, status in statuses.items():
        report(
            f"volume {name} now has PostgreSQL {status.new_major} data; `cloudless rollback` returns to the old data, "
            f"until you run `cloudless volume delete {qualified(invocation.namespace, name)} --id {old_ids[name]}`"
        )


def _start(client: Client, prepared: PreparedProject, uploads: Sequence[PushedArtifact]) -> Orders:
    manifests = strip_missing_references(prepared.conversion, prepared.cluster.inventory)
    request = pb.StartDataUpgradesRequest(
        manifest=dump_manifests(manifests.values()), pull=prepared.selection.pull, uploads=to_messages(uploads)
    )
    return dict(client.call(START_DATA_UPGRADES, request, timeout_s=CHECK_TIMEOUT_S).orders)


def _wait(client: Client, namespace: str, orders: Orders, *, convert: bool) -> Statuses:
    def poll() -> tuple[bool, Statuses, str]:
        statuses = {}
        for name, order in orders.items():
            request = pb.ContinueDataUpgradeRequest(namespace=namespace, name=name, order=order, convert=convert)
            statuses[name] = client.call(CONTINUE_DATA_UPGRADE, request)
        is_done = all(status.is_converted if convert else status.rehearsal_s for status in statuses.values())
        return is_done, statuses, "converting the stopped database" if convert else "converting a copy of the database"

    return wait_for(poll, STEP_TIMEOUT_S, "converted: the data")


def _confirm(invocation: Invocation, statuses: Statuses, *, assume_yes: bool) -> None:
    lines = [
        f"volume {name}: the upgrade from PostgreSQL {status.old_major} to {status.new_major} stops the database for "
        f"about {format_duration(round(status.rehearsal_s) + RESTART_S)}"
        for name, status in statuses.items()
    ]
    for line in lines:
        report(line)
    if not assume_yes and invocation.hooks.is_interactive():
        confirmation = Confirmation(namespace=invocation.namespace, problem="\n".join(lines), question="Upgrade now?")
        invocation.hooks.confirm(invocation.client, confirmation)


def _cancel(invocation: Invocation, orders: Orders) -> None:
    """A volume that has switched no longer has the request. Any other request also expires by itself."""
    for name, order in orders.items():
        with suppress(CloudlessError), invocation.hooks.ignore_interrupts():
            if get_volume(invocation.client, invocation.namespace, name).volume.restore.order == order:
                cancel_restore(invocation.client, invocation.namespace, name)
