"""Start a trace for a CLI command if tracing is enabled in the environment (see docs/guides/notifications.md)."""

from __future__ import annotations

import os
from collections.abc import Mapping

from loguru import logger

from cloudless.observability import tracing
from cloudless.observability.telemetry_setup import configure_tracing
from cloudless.settings import read_trace_settings

TRACEPARENT_VARIABLE = "TRACEPARENT"
"""The environment variable through which a parent process passes its trace context."""
FLUSH_TIMEOUT_S = 1.0
_SERVERS = frozenset({"coordinator", "agent", "completion"})


def start_trace(command: str, environ: Mapping[str, str] | None = None) -> tracing.Span:
    """Start the trace for a CLI command such as `workload apply`. Raises BadSettings.

    Server commands are skipped, because they configure tracing from their own settings.
    """
    environ = os.environ if environ is None else environ
    if command.partition(" ")[0] in _SERVERS:
        return tracing.NO_SPAN
    endpoint, ratio = read_trace_settings(environ)
    _disable_tracing_logs()
    configure_tracing("cli", str(os.getpid()), endpoint, ratio)
    return tracing.span(f"cloudless {command}".rstrip(), parent=environ.get(TRACEPARENT_VARIABLE, ""))


def end_trace() -> None:
    """Flush pending spans, with a short timeout in case the collector is unavailable."""
    tracing.stop_tracing(FLUSH_TIMEOUT_S)


def _disable_tracing_logs() -> None:
    """Disable the tracing logs so that they do not mix with the command's output."""
    logger.disable("cloudless.observability")
