"""The confirmation prompt of `volume failover`."""

from __future__ import annotations

from cloudless.cli.interaction.volume_prompts import build_prompt, confirm
from cloudless.cli.output.standby_views import describe_loss
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1.volume_protection_pb2 import FailOverVolumeResponse


def confirm_failover(client: Client, plan: FailOverVolumeResponse) -> bool:
    """Ask whether to fail over, or raise Abort. Return whether the user also confirmed that the old host is off."""
    question = f"Fail over to node {plan.to_node_id}?"
    if plan.needs_confirmation:
        question = (
            f"The cluster cannot stop the tasks on node {plan.from_node_id}. If the host is still running, two "
            f"servers will accept writes.\nIs node {plan.from_node_id} powered off, and do you want to fail over to "
            f"node {plan.to_node_id}?"
        )
    confirm(build_prompt(client, plan.volumes, "\n".join([*describe_loss(plan), question])))
    return plan.needs_confirmation
