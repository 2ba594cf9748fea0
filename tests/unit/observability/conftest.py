"""Logs and traces are of the whole process: each test gets them fresh and leaves them as they were."""

from __future__ import annotations

import logging
import sys
import threading
from collections.abc import Iterator

import pytest
from loguru import logger

from cloudless.observability import log_fields, secret_filter, tracing


@pytest.fixture(autouse=True)
def _as_before() -> Iterator[None]:
    root = logging.getLogger()
    held = (sys.excepthook, threading.excepthook, root.handlers[:], root.level)
    yield
    sys.excepthook, threading.excepthook = held[:2]
    root.handlers[:], root.level = held[2:]
    logging.captureWarnings(False)
    logger.remove()
    logger.add(sys.stderr)
    tracing.set_tracer(None)
    log_fields._PROVIDERS.clear()
    secret_filter._secrets.clear()
    secret_filter._public_names = ()
    secret_filter._longest_first = ()
