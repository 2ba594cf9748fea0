"""Run a short script in a database's running task, and read the values that it prints."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress
from dataclasses import replace

from cloudless.agent.backups.command_types import OutputTail
from cloudless.agent.tasks.probes import ProbeTarget
from cloudless.ports import ExecRequest

TIMEOUT_S = 30.0


async def run_script(target: ProbeTarget, command: tuple[str, ...], title: str, secret: str = "") -> dict[str, str]:
    """Map the first word of each output line to the rest. A `secret` is sent to stdin. Raises CloudlessError."""
    request = ExecRequest(attempt=target.request, command=command, stdin=bool(secret))
    output, exit_code = OutputTail(), None
    with suppress(TimeoutError):
        async with asyncio.timeout(TIMEOUT_S), target.executor.exec(request) as execution:
            if secret:
                await execution.write(f"{secret}\n".encode())
            async with aclosing(execution.output()) as chunks:
                async for chunk in chunks:
                    output.add(chunk.data)
            exit_code = await execution.wait()
    result = output.build_result(exit_code)
    redacted = result.output.replace(secret, "…") if secret else result.output
    replace(result, output=redacted).require_success(title)
    return dict(line.split(" ", 1) for line in redacted.splitlines() if " " in line)
