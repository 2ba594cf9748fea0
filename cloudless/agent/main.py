"""The entry point of the agent process. It reads settings from the environment and logs to stderr."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Coroutine
from typing import TYPE_CHECKING

from cloudless.adapters.data_location.move import DataMover
from cloudless.adapters.host.import_tuning import compact_imports, omit_charset_detection
from cloudless.adapters.host.malloc_tuning import limit_arenas, trim_heap_periodically
from cloudless.agent.state.exit_deadline import ExitDeadline
from cloudless.errors import StartupError, exit_code_of
from cloudless.observability.logs import report_fatal_error
from cloudless.observability.telemetry_setup import start_observability
from cloudless.observability.tracing import stop_tracing
from cloudless.observability.uncaught_errors import install_loop_handler
from cloudless.settings import AgentSettings, read_agent_settings

if TYPE_CHECKING:
    from cloudless.agent.host_cleanup import CleanupResult


def main(*, supervised: bool = False) -> int:
    """Run the agent with the settings from the CLOUDLESS_* environment variables, and return the process exit code."""
    # Forked children must not run gRPC's fork handlers, because shims are spawned while the server is running.
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
    # Otherwise gRPC's C core writes every lost connection directly to stderr, bypassing the agent's logger.
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
    limit_arenas(1)  # the agent's many threads are mostly idle
    omit_charset_detection()
    deadline = ExitDeadline()
    try:
        settings = read_agent_settings()
        start_observability("agent", settings)
        DataMover(settings.data_dir, settings.disk_reserve_mb).prepare_start()
        with compact_imports():
            # Imported late so that invalid settings are reported without waiting for gRPC to load.
            from cloudless.agent.runtime import run_agent

        asyncio.run(_run(run_agent(settings, before_cleanup=deadline.start)))
    except StartupError as error:
        report_fatal_error(error, "cloudless agent")
        return exit_code_of(error, supervised=supervised)
    finally:
        deadline.cancel()
        stop_tracing()
    return 0


def clear_host(settings: AgentSettings) -> CleanupResult:
    """Clean up the host after the agent has been stopped permanently."""
    from cloudless.agent.host_cleanup import clean_up_host

    return asyncio.run(clean_up_host(settings))


async def _run(agent: Coroutine[None, None, None]) -> None:
    install_loop_handler(asyncio.get_running_loop())
    heap_trimmer = asyncio.create_task(trim_heap_periodically(), name="heap")
    await agent
    heap_trimmer.cancel()


if __name__ == "__main__":
    sys.exit(main())
