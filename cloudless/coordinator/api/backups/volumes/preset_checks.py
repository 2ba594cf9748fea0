"""Ask the agents whether presets would work for their databases."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from cloudless.adapters.grpc.channel import Dialer
from cloudless.coordinator.api.agent_channels import connect_to_node_agent
from cloudless.core.backups.methods.preset_checks import PresetCheck, PresetResult
from cloudless.core.backups.volumes.transitions import ERROR_LENGTH_MAX
from cloudless.core.state import View
from cloudless.core.text.control_characters import escape_controls
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.agent_backup_pb2 import CheckPresetRequest
from cloudless.rpc.v1.agent_backup_pb2_grpc import AgentBackupServiceStub


async def check_presets(
    view: View, dialer: Dialer, checks: Iterable[PresetCheck], timeout_s: float
) -> list[PresetResult]:
    """A stopped service or an offline node causes a result with an `error`."""
    return await asyncio.gather(*(_check_preset(view, dialer, check, timeout_s) for check in checks))


async def _check_preset(view: View, dialer: Dialer, check: PresetCheck, timeout_s: float) -> PresetResult:
    node_id = check.volume.node_id
    request = CheckPresetRequest(volume_id=check.volume.id, workload=check.workload, method=check.method)
    try:
        async with asyncio.timeout(timeout_s), connect_to_node_agent(view, node_id, dialer) as channel:
            stub = AgentBackupServiceStub(channel)  # type: ignore[no-untyped-call]
            response = await stub.CheckPreset(request)
    except TimeoutError:
        return PresetResult(check, error=f"node {node_id} did not respond in time")
    except CloudlessError as error:
        return PresetResult(check, error=error.message)
    return PresetResult(check, obstacle=escape_controls(response.obstacle)[:ERROR_LENGTH_MAX])
