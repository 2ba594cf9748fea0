"""The agent's process: settings from the environment, logs to stderr, an exit code."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Coroutine
from typing import TYPE_CHECKING

from cloudless.adapters.host.heap import keep_giving_back, limit_arenas
from cloudless.errors import StartupError, exit_code_of
from cloudless.observability.logs import tell_end
from cloudless.observability.start import start_observability
from cloudless.observability.tracing import stop_tracing
from cloudless.observability.uncaught import watch_loop
from cloudless.settings import AgentSettings, read_agent_settings

if TYPE_CHECKING:
    from cloudless.agent.leftovers import Leftovers


def main(*, supervised: bool = False) -> int:
    """Run an agent as CLOUDLESS_* variables say; return its exit code."""
    # A forked child of a gRPC process must not run gRPC's handlers: shims are spawned while it serves.
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
    # Its C part writes every lost connection to stderr, past our own log.
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
    limit_arenas(1)  # its many threads mostly wait
    try:
        settings = read_agent_settings()
        start_observability("agent", settings)
        # Imported late: a wrong setting is told without waiting for gRPC.
        from cloudless.agent.runtime import run_agent

        asyncio.run(_run(run_agent(settings)))
    except StartupError as error:
        tell_end(error, "cloudless agent")
        return exit_code_of(error, supervised=supervised)
    finally:
        stop_tracing()
    return 0


def clear_host(settings: AgentSettings) -> Leftovers:
    """Clear away what the agent with these settings has left, once it has ended for good."""
    from cloudless.agent.leftovers import clear_leftovers

    return asyncio.run(clear_leftovers(settings))


async def _run(agent: Coroutine[None, None, None]) -> None:
    watch_loop(asyncio.get_running_loop())
    giving_back = asyncio.create_task(keep_giving_back(), name="heap")
    await agent
    giving_back.cancel()


if __name__ == "__main__":
    sys.exit(main())
