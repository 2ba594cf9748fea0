"""Entry point of the coordinator process."""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import sys
from dataclasses import replace

import uvloop
from loguru import logger

from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.marker import last_run_version
from cloudless.adapters.host.heap import keep_giving_back
from cloudless.adapters.host.local_address import replace_host_name
from cloudless.adapters.host.machine import allow_open_files
from cloudless.coordinator.bootstrap.resources import prefer_coordinator
from cloudless.coordinator.identity.caller import current_actor
from cloudless.coordinator.recovery.process_restart import Restarts, StartsAnew, read_restarts, start_anew
from cloudless.coordinator.recovery.stuck_loop import StuckLoop
from cloudless.coordinator.runtime import Coordinator
from cloudless.errors import CloudlessError, exit_code_of
from cloudless.observability.fields import look_up
from cloudless.observability.logs import tell_end
from cloudless.observability.start import start_observability
from cloudless.observability.tracing import stop_tracing
from cloudless.observability.uncaught import watch_loop
from cloudless.settings import CoordinatorSettings, read_coordinator_settings
from etcd.find import Found, Search, find
from etcd.progress import report_lines

# A large state is a million objects without cycles. Python's own thresholds (700, 10, 10) would have the collector walk
# them over and over while they are read, and stop the loop for it later; garbage with cycles is rare here.
COLLECT_AFTER = (20_000, 20, 100)
# How long the event loop waits for a thread that plans, each time it has something to do; Python's own 5 ms add up.
SWITCH_S = 0.001


def main(*, supervised: bool = False) -> int:
    """Run a coordinator configured by CLOUDLESS_* until SIGTERM or SIGINT; return the exit code."""
    anew: Restarts | None = None
    gc.set_threshold(*COLLECT_AFTER)
    sys.setswitchinterval(SWITCH_S)
    allow_open_files()
    try:
        settings = read_coordinator_settings()
        start_observability("coordinator", settings)
        if settings.raise_priority and not prefer_coordinator(os.getpid()):
            logger.debug("this process may not go before others: that needs root or CAP_SYS_NICE")
        look_up("caller", current_actor)
        last_run = last_run_version(DataDir(settings.data_dir))
        tell = report_lines(lambda step: logger.info("{}", step))
        found = find(Search(allow_degraded=settings.allow_degraded_etcd, last_run=last_run, report=tell))
        logger.info("etcd {} from {}: {}", found.version, found.source, found.judgement.reason)
        uvloop.run(_run(settings, found))  # takes about a sixth less than Python's own
    except StartsAnew as error:
        logger.error("{}", error)
        anew = error.restarts
    except CloudlessError as error:
        tell_end(error)
        return exit_code_of(error, supervised=supervised)
    finally:
        stop_tracing()
    if anew is not None:
        start_anew(anew)
    return 0


async def _run(settings: CoordinatorSettings, found: Found) -> None:
    if settings.advertises_host_name:
        address = await replace_host_name(settings.advertise_address, settings.join_addresses)
        settings = replace(settings, advertise_address=address)
    coordinator = Coordinator(settings, found)  # gRPC's server belongs to the loop it is made in
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    watch_loop(loop)
    restarts = read_restarts(os.environ)
    StuckLoop(loop, lambda reason: start_anew(restarts.plus_one(reason)), restarts_in_a_row=restarts.in_a_row).start()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    giving_back = asyncio.create_task(keep_giving_back(), name="heap")
    await coordinator.run(stop)
    giving_back.cancel()


if __name__ == "__main__":
    sys.exit(main())
