"""Keep the usage history in a file across restarts of the agent. A failure to read or write the file is only logged."""

from __future__ import annotations

from pathlib import Path

from google.protobuf.message import DecodeError
from loguru import logger

from cloudless.adapters.host.durable_files import atomic_writer
from cloudless.core.monitoring.usage_history.history import SERIES_MAX, UsageHistory
from cloudless.core.monitoring.usage_history.series import Series, SeriesKey
from cloudless.rpc.v1.agent_usage_pb2 import SavedUsageHistory

FILE_NAME = "usage-history"


def load_history(data_dir: Path) -> UsageHistory:
    history = UsageHistory()
    try:
        for saved in SavedUsageHistory.FromString((data_dir / FILE_NAME).read_bytes()).series[:SERIES_MAX]:
            key = SeriesKey(saved.owner, saved.route, saved.metric)
            history.series[key] = Series(saved.last_minute, list(saved.hour), list(saved.day))
    except FileNotFoundError:
        pass
    except (OSError, DecodeError) as error:
        logger.warning("cannot read {}, so the usage history starts empty: {}", data_dir / FILE_NAME, error)
    return history


def save_history(data_dir: Path, history: UsageHistory) -> None:
    try:
        with atomic_writer(data_dir / FILE_NAME) as file:
            # Concatenated messages parse as one message, so the history is never copied as a whole.
            for key, series in history.series.items():
                saved = SavedUsageHistory()
                saved.series.add(**key._asdict(), last_minute=series.last_minute, hour=series.hour, day=series.day)
                file.write(saved.SerializeToString())
    except OSError as error:
        logger.warning("cannot save the usage history in {}: {}", data_dir, error.strerror or error)
