"""Visitors who read and write during a release. They keep sending while earlier requests wait, and never retry."""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from http import HTTPStatus

from tests.faults.apps.application import Application

READS_PER_S = 4
_READS_PER_WRITE = 8
_MARGIN_S = 3
_THREADS_MAX = 500


def run_under_load(application: Application, change: Callable[[], object]) -> None:
    """Require that no request fails from shortly before the change until shortly after it."""
    requests: list[Future[float]] = []
    with ThreadPoolExecutor(_THREADS_MAX) as pool:
        outcome = pool.submit(_run_with_margins, change)
        for number in itertools.takewhile(lambda _: not outcome.done(), itertools.count()):
            requests.append(pool.submit(_measure_s, _read_home_page, application))
            if number % _READS_PER_WRITE == 0:
                requests.append(pool.submit(_measure_s, Application.add_record_once, application))
            time.sleep(1 / READS_PER_S)
    outcome.result()
    errors = [error for request in requests if (error := request.exception())]
    assert not errors, f"{len(errors)} of {len(requests)} requests failed, the first with {errors[0]!r}"
    longest_s = max(request.result() for request in requests)
    name = application.project.name
    print(f"    {name}: none of {len(requests)} requests failed, and the longest took {longest_s:.1f} s", flush=True)


def _run_with_margins(change: Callable[[], object]) -> None:
    time.sleep(_MARGIN_S)
    change()
    time.sleep(_MARGIN_S)


def _measure_s(send: Callable[[Application], None], application: Application) -> float:
    started_s = time.monotonic()
    send(application)
    return time.monotonic() - started_s


def _read_home_page(application: Application) -> None:
    status = application.project.request("GET", "/").status_code
    assert status == HTTPStatus.OK, f"the home page returned {status}"
