"""Run a module with metrics disabled, as the baseline for measuring their overhead.

The arguments are the module's name and its arguments. All counters and timers are replaced with no-ops.
"""

from __future__ import annotations

import runpy
import sys
from collections.abc import Callable


def _discard_value(value: float) -> None:
    return None


def _build_noop_recorder(*args: object) -> Callable[[float], None]:
    return _discard_value


def _noop(*args: object) -> None:
    return None


def main() -> None:
    sys.path.pop(0)  # the modules in this directory could shadow other modules
    sys.argv = sys.argv[1:]
    from cloudless.coordinator.state.metric_counters import CommitCounters
    from cloudless.observability.metrics_registry import ProcessMetrics
    from cloudless.observability.request_metrics import RequestMetrics

    patches: list[tuple[type, str, Callable[..., object]]] = [
        (ProcessMetrics, "observer", _build_noop_recorder),
        (ProcessMetrics, "counter", _build_noop_recorder),
        (RequestMetrics, "observe", _noop),
        (CommitCounters, "count", _noop),
    ]
    for owner, name, replacement in patches:
        assert callable(getattr(owner, name)), f"{owner.__name__}.{name} is no longer a method"
        setattr(owner, name, replacement)
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
