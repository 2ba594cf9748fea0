"""Entry point of the coordinator process."""

from __future__ import annotations

import asyncio
import errno
import gc
import os
import signal
import sys
from dataclasses import replace

import uvloop
from loguru import logger

from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.membership_marker import last_run_version
from cloudless.adapters.host.local_address import replace_host_name
from cloudless.adapters.host.malloc_tuning import trim_heap_periodically
from cloudless.adapters.host.system_stats import raise_open_files_limit
from cloudless.coordinator.cluster.bootstrap.process_tuning import raise_coordinator_priority
from cloudless.coordinator.cluster.membership.port_move import PortsChanged
from cloudless.coordinator.identity.caller import current_actor
from cloudless.coordinator.runtime import Coordinator
from cloudless.coordinator.watchdog.loop_watchdog import LoopWatchdog
from cloudless.coordinator.watchdog.process_restart import (
    RestartHistory,
    RestartRequired,
    read_restarts,
    restart_process,
)
from cloudless.errors import CloudlessError, exit_code_of
from cloudless.etcd.binary_lookup import EtcdBinary, SearchOptions, find
from cloudless.etcd.progress import create_line_reporter
from cloudless.observability.log_fields import register_field_provider
from cloudless.observability.logs import report_fatal_error
from cloudless.observability.telemetry_setup import start_observability
from cloudless.observability.tracing import stop_tracing
from cloudless.observability.uncaught_errors import install_loop_handler
from cloudless.settings import CoordinatorSettings, read_coordinator_settings

# A large cluster state consists of about a million objects without reference cycles. With Python's default thresholds
# (700, 10, 10), the garbage collector would scan them repeatedly during loading and would block the event loop later.
# Cyclic garbage is rare in this process.
GC_THRESHOLDS = (20_000, 20, 100)
# The longest time that the event loop waits for a planning thread to release the GIL. Python's default of 5 ms adds up,
# because the loop waits every time it has work to do.
THREAD_SWITCH_INTERVAL_S = 0.001


def main(*, supervised: bool = False) -> int:
    """Run a coordinator until it receives SIGTERM or SIGINT, and return the exit code.

    The settings are read from the CLOUDLESS_* environment variables.
    """
    restarts: RestartHistory | None = None
    gc.set_threshold(*GC_THRESHOLDS)
    sys.setswitchinterval(THREAD_SWITCH_INTERVAL_S)
    raise_open_files_limit()
    try:
        settings = read_coordinator_settings()
        start_observability("coordinator", settings)
        if settings.raise_priority and not raise_coordinator_priority(os.getpid()):
            logger.debug("cannot raise the CPU priority of this process: this requires root or CAP_SYS_NICE")
        register_field_provider("caller", current_actor)
        last_run = last_run_version(DataDir(settings.data_dir))
        report_progress = create_line_reporter(lambda step: logger.info("{}", step))
        etcd_binary = find(
            SearchOptions(allow_degraded=settings.allow_degraded_etcd, last_run=last_run, report=report_progress)
        )
        logger.info(
            "using etcd {} (source: {}, version check: {})",
            etcd_binary.version,
            etcd_binary.source,
            etcd_binary.assessment.reason,
        )
        uvloop.run(_run(settings, etcd_binary))  # uvloop is about one sixth faster than the asyncio event loop
    except PortsChanged as error:
        logger.info("{}", error)
        restarts = read_restarts(os.environ)
    except RestartRequired as error:
        logger.error("{}", error)
        restarts = error.restarts
    except CloudlessError as error:
        report_fatal_error(error)
        return exit_code_of(error, supervised=supervised)
    except OSError as error:
        if error.errno not in (errno.EIO, errno.EROFS, errno.ENOSPC):
            raise
        hint = "check the disk's free space and the kernel log (`dmesg`), and repair or replace the host"
        report_fatal_error(CloudlessError(f"the coordinator cannot use its disk: {error}", hint=hint))
        return 1
    finally:
        stop_tracing()
    if restarts is not None:
        restart_process(restarts)
    return 0


async def _run(settings: CoordinatorSettings, etcd_binary: EtcdBinary) -> None:
    if settings.advertises_host_name:
        address = await replace_host_name(settings.advertise_address, settings.join_addresses)
        settings = replace(settings, advertise_address=address)
    coordinator = Coordinator(settings, etcd_binary)  # the gRPC server is bound to the event loop that creates it
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    install_loop_handler(loop)
    restarts = read_restarts(os.environ)
    LoopWatchdog(
        loop, lambda reason: restart_process(restarts.with_restart(reason)), restarts_in_a_row=restarts.in_a_row
    ).start()
    for signum in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(signum, stop.set)
    heap_trimmer = asyncio.create_task(trim_heap_periodically(), name="heap")
    await coordinator.run(stop)
    heap_trimmer.cancel()


if __name__ == "__main__":
    sys.exit(main())
