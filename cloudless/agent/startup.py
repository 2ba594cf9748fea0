"""Start the agent's components in dependency order.

Ports are bound before anything else starts, and existing tasks are recovered before the agent accepts assignments from
a coordinator.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Coroutine, Sequence
from typing import Any

from loguru import logger

from cloudless.agent.api.server import start_server
from cloudless.agent.backups.crash_recovery import clean_up_capture
from cloudless.agent.components import Components
from cloudless.agent.config import read_boot_id, with_bound_port
from cloudless.agent.coordinators.cluster_id_check import require_single_cluster
from cloudless.agent.coordinators.task_start_guard import get_location_id
from cloudless.agent.standbys.snapshots.space_guard import SpaceGuard
from cloudless.agent.state.journal import AgentState, start_incarnation
from cloudless.core.tasks.state_machine_types import LocalTask

SERVER_STOP_S = 0.2


async def start_components(agent: Components) -> None:
    """Start the servers, recover the existing tasks, and prepare the coordinator sessions. Raises StartupError."""
    clean_up_capture(agent.settings.data_dir)
    await agent.usage.load()
    await agent.requests.load()
    await agent.service_faults.load()
    await _serve(agent)
    head, tasks = await _load(agent)
    await _recover(agent, head, tasks)
    await agent.disk_space.check()  # the first report must not clear a condition that still applies
    agent.memory.check()
    await agent.build_node_description(head)
    agent.build_links()
    agent.stack.push_async_callback(agent.backups.close)  # registered late, so that it is closed early
    logger.info("agent {} is listening on {}", agent.settings.node_id, agent.settings.listen_address)
    if agent.credentials is not None:
        renewal = agent.credentials.run(
            agent.links.addresses, agent.metrics.renew, agent.start_guard.on_identity_rejected
        )
        agent.stack.callback(asyncio.create_task(renewal, name="credentials").cancel)


def list_loops(agent: Components) -> list[Coroutine[Any, Any, None]]:
    """Return the background loops that must run for the lifetime of the agent. These loops never exit normally."""
    return [
        agent.runner.run(),
        agent.network.run(),
        agent.links.run(),
        agent.docker.run(),
        agent.docker_health.run(),
        agent.contact.run(agent.links.send_heartbeats),
        agent.fences.run(agent.links.send_heartbeats),
        agent.cutoff.run(),
        agent.disk_space.run(),
        agent.memory.run(),
        agent.self_check.run(),
        agent.build_image_collector().run(),
        agent.build_space_reclaimer().run(),
        agent.logs.run(),
        agent.usage.run(),
        agent.requests.run(),
        agent.expire_proxy_log(),
        agent.build_disk_diagnoser().run(),
        agent.service_faults.run(),
        agent.trash.run(),
        agent.pool.run(),
        agent.wal_streams.run(),
        agent.previews.run(),
        SpaceGuard(agent.snapshots, agent.volumes, agent.runner).run(agent.clock, agent.pool.used),
        agent.image_upkeep.run(),
        agent.devices.run(),
        agent.drives.run(),
        agent.artifact_reporter.run(),
    ]


async def _serve(agent: Components) -> None:
    settings, credentials = agent.settings, agent.credentials
    server, port = await start_server(
        settings.listen_address,
        settings.node_id,
        agent.runner,
        agent.limits,
        credentials,
        agent.authorizer,
        agent.logs,
        agent.build_services(),
    )
    agent.settings = with_bound_port(settings, port)
    agent.stack.push_async_callback(server.stop, SERVER_STOP_S)
    if settings.metrics_address:
        directory = credentials.directory if credentials else None
        agent.stack.callback(agent.metrics.serve(settings.metrics_address, directory))


async def _load(agent: Components) -> tuple[AgentState, Sequence[LocalTask]]:
    """Load the agent's state from disk, and increment its restart counter (the incarnation number)."""
    head, tasks = await agent.journal.load()
    await agent.files.store.load()
    await agent.logins.load()
    if not head.cluster_id and agent.credentials is None:  # a certificate already identifies one cluster
        await require_single_cluster(agent.seeds)
    agent.start_guard.compare_host(
        head.place, get_location_id(agent.settings.data_dir, read_boot_id()), agent.clock.monotonic_s()
    )
    head = await start_incarnation(head, agent.journal, agent.clock.wall_ms(), secrets.token_hex(8))
    await agent.pool.open()
    await agent.volumes.load(head.agent_id)
    await agent.trash.load()
    await agent.copies.load()
    await agent.logs.load()
    await agent.mounts.load()
    await agent.image_volumes.ledger.load()
    await agent.artifacts.load()
    await agent.pulled_images.load()
    agent.agent_id = head.agent_id
    parts, files = await agent.build_network_parts()
    await agent.network.load(parts, files)
    return head, tasks


async def _recover(agent: Components, head: AgentState, tasks: Sequence[LocalTask]) -> None:
    agent.build_docker_monitor()
    agent.build_assignment_gate(head)
    agent.build_contact_monitors()
    awaited = await agent.docker.find_pending_executors(tasks)
    await agent.runner.recover(
        tasks, incarnation=head.incarnation, awaited=awaited, on_known=agent.contact.stop_overdue_tasks
    )
    await agent.files.store.sweep()
    await agent.docker.connect_at_startup()
    agent.build_docker_health()
    await agent.docker_health.check_at_startup()
    await agent.image_upkeep.databases.scan()  # the first report must not omit a known database
