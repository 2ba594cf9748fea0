"""Convert a service's resource limits and reservations.

Compose accepts most of these settings both at the service level and under `deploy.resources`.
"""

from __future__ import annotations

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.quantities import to_millicores, to_size_quantity
from cloudless.core.model.resources import COMPOSE_DEFAULT_REQUESTS

DEFAULT_CPU_REQUEST_MILLICORES = COMPOSE_DEFAULT_REQUESTS.cpu_millicores
DEFAULT_MEMORY_REQUEST_BYTES = COMPOSE_DEFAULT_REQUESTS.memory_mb << 20
_SHARES_PER_CORE = 1024
CPU_PERIOD_US = 100_000
_NVIDIA_VARIABLE = "NVIDIA_DRIVER_CAPABILITIES"
_NVIDIA_DEFAULT_CAPABILITIES = frozenset({"compute", "utility"})
_NVIDIA_EXTRA_CAPABILITIES = frozenset({"compat32", "display", "graphics", "video"})
_GPU_CAPABILITIES = _NVIDIA_DEFAULT_CAPABILITIES | _NVIDIA_EXTRA_CAPABILITIES | {"gpu", "nvidia"}


def convert_resources(draft: ManifestDraft) -> None:
    resources = draft["deploy"]["resources"]
    _convert_cpu(draft, resources)
    _convert_memory(draft, resources)
    settings = (resources["limits"]["pids"], draft["pids_limit"])
    if pids := _first_positive_value(settings):
        draft.put("resources.limits.pids", int(pids), *settings)
    _convert_gpus(draft, resources["reservations"]["devices"])


def find_cpu_weight(draft: ManifestDraft) -> str:
    """Return the converted CPU request if `cpu_shares` has raised it above the default, and otherwise ""."""
    reserved, shares = draft["deploy"]["resources"]["reservations"]["cpus"], draft["cpu_shares"]
    if float(reserved.value or 0) > 0 or float(shares.value or 0) <= _SHARES_PER_CORE:
        return ""
    return str(draft.spec["resources"]["requests"]["cpu"])


def _convert_cpu(draft: ManifestDraft, resources: ComposeSetting) -> None:
    settings = (resources["limits"]["cpus"], draft["cpus"])
    quota, period = draft["cpu_quota"], draft["cpu_period"]
    if limit := _first_positive_value(settings) or _first_positive_value((quota,)) / (
        _first_positive_value((period,)) or CPU_PERIOD_US
    ):
        draft.put("resources.limits.cpu", to_millicores(limit), *settings, quota)
    period.accept("the CPU limit is calculated from `cpu_quota` and `cpu_period`")
    reserved, shares = resources["reservations"]["cpus"], draft["cpu_shares"]
    # CPU shares are only relative to the project's other services, so the default of 1024 maps to the default CPU
    # request.
    by_shares = _first_positive_value((shares,)) / _SHARES_PER_CORE * DEFAULT_CPU_REQUEST_MILLICORES / 1000
    request = _first_positive_value((reserved,)) or by_shares or DEFAULT_CPU_REQUEST_MILLICORES / 1000
    draft.put("resources.requests.cpu", to_millicores(min(request, limit or request)), reserved, shares)


def _convert_memory(draft: ManifestDraft, resources: ComposeSetting) -> None:
    settings = (resources["limits"]["memory"], draft["mem_limit"])
    if limit := _first_positive_value(settings):
        draft.put("resources.limits.memory", to_size_quantity(int(limit)), *settings)
    swap = draft["memswap_limit"]
    if swap and limit and float(swap.value) != limit:
        swap.mark_different("this setting is not applied: a container with a memory limit does not use swap")
    swap.accept("this setting has no effect, because containers with a memory limit never use swap")
    settings = (resources["reservations"]["memory"], draft["mem_reservation"])
    request = _first_positive_value(settings) or min(
        DEFAULT_MEMORY_REQUEST_BYTES, limit or DEFAULT_MEMORY_REQUEST_BYTES
    )
    draft.put("resources.requests.memory", to_size_quantity(int(request)), *settings)


def _first_positive_value(settings: tuple[ComposeSetting, ...]) -> float:
    """Return the first positive value in `settings`, or 0 if there is none. The values 0 and -1 mean unlimited."""
    for setting in settings:
        if setting and float(setting.value) <= 0:
            setting.accept("sets no limit")
    return next((float(setting.value) for setting in settings if setting and float(setting.value) > 0), 0.0)


def _convert_gpus(draft: ManifestDraft, devices: ComposeSetting) -> None:
    requests = (*devices, *draft["gpus"])
    count = sum(map(_count_gpus, requests))
    for request in requests:
        _convert_gpu_capabilities(draft, request["capabilities"])
    runtime = draft["runtime"]
    if runtime.value == "nvidia":
        count = count or 1
        runtime.mark_different(f"the container gets exclusive use of {count} GPU(s)", "resources.requests.gpu")
    else:
        runtime.allow(
            "runc", otherwise="this runtime is not supported: containers use the container engine's default runtime"
        )
    if count:
        draft.put("resources.requests.gpu", count)


def _convert_gpu_capabilities(draft: ManifestDraft, capabilities: ComposeSetting) -> None:
    """Add capabilities such as `video` to the variable from which NVIDIA's hook selects the libraries to inject.

    The manifest stays unchanged unless the service needs more than the defaults or its own variable provide.
    """
    configured = draft.spec.get("env", {}).get(_NVIDIA_VARIABLE)
    existing = set(configured.split(",")) if configured else _NVIDIA_DEFAULT_CAPABILITIES
    missing = _NVIDIA_EXTRA_CAPABILITIES.intersection(capabilities.value or ()) - existing
    if missing and "all" not in existing:
        draft.put_entry("env", _NVIDIA_VARIABLE, ",".join(sorted(existing | missing)), capabilities)


def _count_gpus(request: ComposeSetting) -> int:
    capabilities = request["capabilities"]
    if _GPU_CAPABILITIES.isdisjoint(capabilities.value or ["gpu"]) and request["driver"].value != "nvidia":
        request.reject(
            "reserving devices other than GPUs is not supported; list other devices in the service's `devices` key"
        )
    requested = max(int(request["count"].value or 0), len(request["device_ids"].value or ()))
    request.mark_different(
        f"the node automatically selects {requested or 1} GPU(s) and reserves them for this container",
        "resources.requests.gpu",
    )
    return requested or 1
