"""What a service may use and is sure to get: Compose has two ways to write most of it."""

from __future__ import annotations

from cloudless.core.compose.convert.amounts import to_amount, to_millicores
from cloudless.core.compose.convert.draft import Draft
from cloudless.core.compose.convert.ledger import Line

CPU_LEAST_MILLICORES = 50
MEMORY_LEAST_BYTES = 32 << 20
"""Compose reserves nothing. With a manifest's own defaults a large project would not fit the machine it comes from."""
_SHARES_A_CORE = 1024
_PERIOD_US = 100_000


def convert_resources(draft: Draft) -> None:
    resources = draft["deploy"]["resources"]
    _convert_cpu(draft, resources)
    _convert_memory(draft, resources)
    lines = (resources["limits"]["pids"], draft["pids_limit"])
    if pids := _choose(lines):
        draft.put("resources.limits.pids", int(pids), *lines)
    _convert_gpus(draft, resources["reservations"]["devices"])


def _convert_cpu(draft: Draft, resources: Line) -> None:
    lines = (resources["limits"]["cpus"], draft["cpus"])
    quota, period = draft["cpu_quota"], draft["cpu_period"]
    if limit := _choose(lines) or _choose((quota,)) / (_choose((period,)) or _PERIOD_US):
        draft.put("resources.limits.cpu", to_millicores(limit), *lines, quota)
    period.honour("is what cpu_quota is a share of")
    reserved, shares = resources["reservations"]["cpus"], draft["cpu_shares"]
    # Only among the project's own do shares count, so the default of 1024 is what a service gets anyway.
    by_shares = _choose((shares,)) / _SHARES_A_CORE * CPU_LEAST_MILLICORES / 1000
    request = _choose((reserved,)) or by_shares or CPU_LEAST_MILLICORES / 1000
    draft.put("resources.requests.cpu", to_millicores(min(request, limit or request)), reserved, shares)


def _convert_memory(draft: Draft, resources: Line) -> None:
    lines = (resources["limits"]["memory"], draft["mem_limit"])
    if limit := _choose(lines):
        draft.put("resources.limits.memory", to_amount(int(limit)), *lines)
    swap = draft["memswap_limit"]
    if swap and limit and float(swap.value) != limit:
        swap.differ("is not set: a task with a memory limit does not swap")
    swap.honour("a task with a limit does not swap")
    lines = (resources["reservations"]["memory"], draft["mem_reservation"])
    request = _choose(lines) or min(MEMORY_LEAST_BYTES, limit or MEMORY_LEAST_BYTES)
    draft.put("resources.requests.memory", to_amount(int(request)), *lines)


def _choose(lines: tuple[Line, ...]) -> float:
    """Return the first amount that is set; 0 and -1 stand for none."""
    for line in lines:
        if line and float(line.value) <= 0:
            line.honour("sets no bound")
    return next((float(line.value) for line in lines if line and float(line.value) > 0), 0.0)


def _convert_gpus(draft: Draft, devices: Line) -> None:
    count = sum(_count_gpus(request) for request in (*devices, *draft["gpus"]))
    runtime = draft["runtime"]
    if runtime.value == "nvidia":
        count = count or 1
        runtime.differ(f"gives it {count} GPU that no other task gets", "resources.requests.gpu")
    else:
        runtime.allow("runc", otherwise="is not supported: containers have the engine's default runtime")
    if count:
        draft.put("resources.requests.gpu", count)


def _count_gpus(request: Line) -> int:
    capabilities = request["capabilities"]
    if "gpu" not in (capabilities.value or ["gpu"]) and request["driver"].value != "nvidia":
        request.refuse("is not supported: of devices only GPUs are reserved; others go into the service's devices")
    asked = max(int(request["count"].value or 0), len(request["device_ids"].value or ()))
    request.differ(f"gives it {asked or 1} GPU that the node chooses and no other task gets", "resources.requests.gpu")
    return asked or 1
