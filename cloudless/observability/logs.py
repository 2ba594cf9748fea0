"""Configure logging to stderr in human-readable or JSON format (see docs/guides/logs.md).

A process logs one line for each meaningful change. Warnings from libraries and from Python, and uncaught exceptions, go
through the same sink. Repetitive lines are rate-limited (`log_rate_limit`), and secrets are redacted (`secret_filter`).
"""

from __future__ import annotations

import atexit
import logging
import sys
import threading
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, TextIO

from loguru import logger

from cloudless.errors import CloudlessError
from cloudless.observability import tracing, uncaught_errors
from cloudless.observability.log_fields import register_field_provider
from cloudless.observability.log_format import format_human_line, format_json_line
from cloudless.observability.log_rate_limit import WINDOW_S, LogRateLimiter, SuppressedLines

if TYPE_CHECKING:
    from loguru import Message

JSON = "json"
_UNBOUNDED_LEVELS = ("TRACE", "DEBUG")
"""The log levels that are not rate-limited, because a user who enables them wants to see every line."""
_SUMMARY = "flood_sum"
_PLACE = "place"
KIND = "kind"
"""The name of the field that groups similar lines which are forwarded from another program."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LogSettings:
    """The logging configuration of a process.

    `level` is the minimum level, and `form` is "human" or "json". `process` and `node_id` identify the source of the
    lines. The format does not depend on whether stderr is a terminal, so a script reads the same lines that its author
    saw.
    """

    level: str = "INFO"
    form: str = "human"
    process: str = ""
    node_id: str = ""


_configured = LogSettings()
_sink: _Sink | None = None


def configure_logs(settings: LogSettings) -> None:
    """Send all subsequent log output of this process to stderr."""
    global _configured, _sink
    _configured, _sink = settings, (sink := _Sink(settings))
    logger.remove()
    # The sink formats exceptions itself, because loguru would include the values of local variables.
    logger.add(sink, level=settings.level, format="{message}", backtrace=False, diagnose=False, catch=True)
    atexit.register(sink.flush)
    logging.basicConfig(handlers=[_LoguruHandler()], level=logging.WARNING, force=True)
    logging.captureWarnings(True)
    register_field_provider("trace_id", lambda: tracing.current_ids()[0])
    register_field_provider("span_id", lambda: tracing.current_ids()[1])
    uncaught_errors.install_exception_hooks()


def report_fatal_error(error: CloudlessError, plain_prefix: str = "error") -> None:
    """Flush the log and report the error that terminates this process.

    In JSON format, the error is a log record. Otherwise the error and its hint are printed as plain lines.
    """
    if _sink is not None:
        _sink.flush()
    if _configured.form == JSON:
        logger.critical("{}{}", error.message, f"; {error.hint}" if error.hint else "")
        return
    print(f"{plain_prefix}: {error.message}", file=sys.stderr)
    if error.hint:
        print(f"hint: {error.hint}", file=sys.stderr)


class _Sink:
    """A loguru sink that rate-limits, formats and writes log lines. loguru calls it from one thread at a time."""

    def __init__(self, settings: LogSettings) -> None:
        self._settings = settings
        self._rate_limiter = LogRateLimiter()
        self._summary_timer: threading.Timer | None = None

    def __call__(self, message: Message) -> None:
        record: Any = message.record
        extra = record["extra"]
        if record["level"].name not in _UNBOUNDED_LEVELS and not extra.get(_SUMMARY):
            call_site = extra.get("source") or extra.get(_PLACE) or (record["name"], record["line"])
            level, text = record["level"].name, record["message"]
            if not self._rate_limiter.admit(call_site, level, text, time.monotonic(), extra.get(KIND, "")):
                self._schedule_summaries()
                return
        stream: TextIO = sys.stderr
        stream.write(self._format(record))
        stream.flush()

    def flush(self) -> None:
        """Log a summary of the rate-limited log lines before the process exits."""
        self._write_summaries(self._rate_limiter.take_suppressed(time.monotonic(), include_open=True))

    def _format(self, record: Any) -> str:
        if self._settings.form == JSON:
            return format_json_line(record, self._settings.process, self._settings.node_id)
        return format_human_line(record)

    def _schedule_summaries(self) -> None:
        if self._summary_timer is None:
            self._summary_timer = threading.Timer(WINDOW_S, self._write_due_summaries)
            self._summary_timer.daemon = True
            self._summary_timer.start()

    def _write_due_summaries(self) -> None:
        self._summary_timer = None
        self._write_summaries(self._rate_limiter.take_suppressed(time.monotonic()))

    def _write_summaries(self, summaries: list[SuppressedLines]) -> None:
        for summary in summaries:
            source = (
                summary.place if isinstance(summary.place, str) else ""
            )  # Other call sites are (module, line) tuples.
            logger.bind(**{_SUMMARY: True, "repeated": summary.count, "source": source}).log(
                summary.level,
                "suppressed {} similar lines in {:.0f} s: {}",
                summary.count,
                summary.over_s,
                summary.text,
            )


class _LoguruHandler(logging.Handler):
    """A handler that forwards records from the standard `logging` module to loguru."""

    def emit(self, record: logging.LogRecord) -> None:
        # Pass the library's call site to the rate limiter, because loguru would attribute every record to this method.
        call_site = (record.name, record.lineno)
        try:
            level: str | int = logger.level(record.levelname).name
        except ValueError:
            level = record.levelno
        logger.bind(**{_PLACE: call_site}).opt(exception=record.exc_info).log(
            level, "{}: {}", record.name, record.getMessage()
        )
