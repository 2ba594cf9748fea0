"""Implement `up --upgrade-data`: rehearse the conversion, confirm its downtime, and convert the data."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.hooks import Confirmation
from cloudless.client.compose.manifest_text import dump_manifests
from cloudless.client.compose.releases.uploads import list_uploads
from cloudless.client.operations.backups.volumes.restores import cancel_restore
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.volumes.volume_lookup import get_volume
from cloudless.client.operations.workloads.risks import CHECK_TIMEOUT_S
from cloudless.client.progress import report, report_step
from cloudless.client.transport.old_coordinator import require_version
from cloudless.client.transport.rpc_catalog import CONTINUE_DATA_UPGRADE, START_DATA_UPGRADES
from cloudless.core.compose.plan.inventory import strip_missing_references
from cloudless.core.text.durations import format_duration
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import CloudlessError
from cloudless.rpc.v1 import database_check_pb2 as pb

STEP_TIMEOUT_S = 2 * 86_400.0
RESTART_S = 10
"""The usual time to stop the old version and to start the new one."""

Statuses = dict[str, pb.ContinueDataUpgradeResponse]


@contextmanager
def upgrade_data(deployment: Deployment, *, assume_yes: bool) -> Iterator[None]:
    """The `with` block must promptly apply the manifests. If it does not, the old versions restart."""
    orders = deployment.data_upgrades.orders = _start(deployment)
    if not orders:
        report(
            "note: no PostgreSQL database needs a conversion for this deployment; if an earlier one has switched "
            "between Alpine and Debian without a conversion, run `REINDEX DATABASE`"
        )
        yield
        return
    try:
        old_ids = {name: get_volume(deployment.client, deployment.namespace, name).volume.id for name in orders}
        with report_step("rehearsal of the upgrade"):
            statuses = _wait(deployment, convert=False)
        _confirm(deployment, statuses, assume_yes=assume_yes)
        with report_step("conversion of the data"):
            _wait(deployment, convert=True)
        yield
    except BaseException:
        _cancel(deployment)
        raise
    for name, status in statuses.items():
        report(
            f"volume {name} now has PostgreSQL {status.new_major} data; `cloudless rollback` returns to the old data, "
            f"until you run `cloudless volume delete {qualified(deployment.namespace, name)} --id {old_ids[name]}`"
        )


def _start(deployment: Deployment) -> dict[str, str]:
    manifests = strip_missing_references(deployment.conversion, deployment.inventory)
    request = pb.StartDataUpgradesRequest(
        manifest=dump_manifests(manifests.values()), pull=deployment.selection.pull, uploads=list_uploads(deployment)
    )
    with require_version("0.13", "upgrade the data of a database"):
        return dict(deployment.client.call(START_DATA_UPGRADES, request, timeout_s=CHECK_TIMEOUT_S).orders)


def _wait(deployment: Deployment, *, convert: bool) -> Statuses:
    def poll() -> tuple[bool, Statuses, str]:
        statuses = {}
        for name, order in deployment.data_upgrades.orders.items():
            request = pb.ContinueDataUpgradeRequest(
                namespace=deployment.namespace, name=name, order=order, convert=convert
            )
            statuses[name] = deployment.client.call(CONTINUE_DATA_UPGRADE, request)
        is_done = all(status.is_converted if convert else status.rehearsal_s for status in statuses.values())
        return is_done, statuses, "converting the stopped database" if convert else "converting a copy of the database"

    return wait_for(poll, STEP_TIMEOUT_S, "converted: the data")


def _confirm(deployment: Deployment, statuses: Statuses, *, assume_yes: bool) -> None:
    lines = [
        f"volume {name}: the upgrade from PostgreSQL {status.old_major} to {status.new_major} stops the database for "
        f"about {format_duration(round(status.rehearsal_s) + RESTART_S)}"
        for name, status in statuses.items()
    ]
    for line in lines:
        report(line)
    if not assume_yes and deployment.hooks.is_interactive():
        confirmation = Confirmation(namespace=deployment.namespace, problem="\n".join(lines), question="Upgrade now?")
        deployment.hooks.confirm(deployment.client, confirmation)


def _cancel(deployment: Deployment) -> None:
    """A volume that has switched no longer has the request. Any other request also expires by itself."""
    for name, order in deployment.data_upgrades.orders.items():
        with suppress(CloudlessError), deployment.hooks.ignore_interrupts():
            if get_volume(deployment.client, deployment.namespace, name).volume.restore.order == order:
                cancel_restore(deployment.client, deployment.namespace, name)
