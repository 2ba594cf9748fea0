"""Read an image's HEALTHCHECK as a probe. The agent runs it as any other command: it can ask sooner than the engine."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cloudless.adapters.docker.engine import Engine
from cloudless.core.model import Probe, ProbeKind, TaskSpec
from cloudless.errors import Permanent

INTERVAL_S = TIMEOUT_S = 30.0
RETRIES = 3
"""What the engine takes where an image says nothing."""
PERIOD_MIN_S = 0.1
"""As in manifests; an image may ask for a millisecond."""


def read_healthcheck(config: Mapping[str, Any]) -> Probe | None:
    """Return the check in the configuration of an image or container, None if it has none or has switched it off."""
    check = config.get("Healthcheck") or {}
    kind, *words = check.get("Test") or ["NONE"]
    if kind not in ("CMD", "CMD-SHELL") or not words:
        return None
    shell = (config.get("Shell") or ("/bin/sh", "-c")) if kind == "CMD-SHELL" else ()
    return Probe(
        kind=ProbeKind.EXEC,
        command=(*shell, *words),
        initial_delay_s=_read_seconds(check, "StartPeriod"),
        period_s=max(PERIOD_MIN_S, _read_seconds(check, "Interval") or INTERVAL_S),
        timeout_s=_read_seconds(check, "Timeout") or TIMEOUT_S,
        failure_threshold=max(0, int(check.get("Retries") or 0)) or RETRIES,
    )


async def require_healthcheck(engine: Engine, image: str, spec: TaskSpec) -> None:
    """Raise Permanent if a probe is to follow a HEALTHCHECK that `image`, as the engine calls it, does not have."""
    probes = (("readinessProbe", spec.readiness_probe), ("livenessProbe", spec.liveness_probe))
    asking = next((name for name, probe in probes if probe is not None and probe.of_image), "")
    if not asking:
        return
    found = await engine.call(lambda client: client.inspect_image(image))
    if read_healthcheck(found.get("Config") or {}) is None:
        raise Permanent(
            f"image {spec.image} has no HEALTHCHECK, which {asking}.image asks for",
            hint="give the probe http, tcp or exec; in a Compose file, give the service a healthcheck with a test",
        )


def _read_seconds(check: Mapping[str, Any], name: str) -> float:
    return max(0, int(check.get(name) or 0)) / 1e9
