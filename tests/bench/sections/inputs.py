"""CPU time for the largest and the most expensive inputs. Runs in this process, without a cluster.

The tests check only that the time grows linearly (`tests.cpu_time`). This section compares the absolute time with its
goal. Each figure is that of the slowest input of its kind.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from cloudless.adapters.yaml_documents import TEXT_BYTES_MAX, load_documents
from cloudless.core.manifest import parse_manifests
from cloudless.core.manifest.redaction.credential_redaction import redact_variable
from cloudless.core.redaction import redact
from cloudless.errors import CloudlessError
from cloudless.rpc.json_request import load_object
from tests.bench.bench import Bench
from tests.bench.figures import Figure, at_most
from tests.cpu_time import measure_cpu_s
from tests.harness.history import check_history
from tests.unit.harness.simulated_history import SimulatedStore

MANIFEST_PATTERNS = ("x: 1\n", '{"a": 1}\n', "{a: 1, b: }\n---\n", '{"spec": {"commnd": 1, "argz": 1}}\n---\n')
REDACTION_PATTERNS = ("a", "a-", "a.", "token", "token.", "eyJ-", "x://", "'", "key: '\\", "mysql -", "a:1234:")
VARIABLE_PATTERNS = ("a:", "=a:", "a://b:", ",a:b", "key=", "key=/a", "-u a", "a", "A1", "$1$", "SG.")


async def measure(bench: Bench) -> list[Figure]:
    def figure(name: str, text: str, function: Callable[[Any], object], inputs: Sequence[Any], goal_s: float) -> Figure:
        call = partial(_call_or_reject, function)
        times_s = tuple(max(measure_cpu_s(call, value) for value in inputs) for _ in range(bench.rounds))
        return Figure(name, text, "s", times_s, at_most(goal_s))

    manifests = [_repeat(pattern, TEXT_BYTES_MAX) for pattern in MANIFEST_PATTERNS]
    keys = [f'"{number}":0' for number in range(100_000)]
    duplicate_key = ("{" + ",".join([*keys, keys[-1]]) + "}").encode()
    words = [_repeat(pattern, 100_000) for pattern in REDACTION_PATTERNS]
    values = ["(@ " + _repeat(pattern, 200_000) for pattern in VARIABLE_PATTERNS]
    history = SimulatedStore(1).run(10_000, clients=20)
    return [
        figure("manifest", "CPU time to parse a manifest of the maximum size", _parse_manifest, manifests, 3.0),
        figure(
            "duplicate_key", "CPU time to find a duplicate among 100,000 JSON keys", load_object, [duplicate_key], 2.0
        ),
        figure("redact", "CPU time to redact a word of 100,000 characters", redact, words, 1.0),
        figure(
            "variable",
            "CPU time to redact a variable of 200,000 characters",
            partial(redact_variable, "SETTING"),
            values,
            5.0,
        ),
        figure("history", "CPU time to check a history of 5,000 operations", check_history, [history], 1.5),
    ]


def _repeat(pattern: str, length: int) -> str:
    return (pattern * length)[:length]


def _parse_manifest(text: str) -> object:
    return parse_manifests(load_documents(text))


def _call_or_reject(function: Callable[[Any], object], value: Any) -> None:
    with suppress(CloudlessError):
        function(value)
