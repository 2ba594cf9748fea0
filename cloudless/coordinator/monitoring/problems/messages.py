"""Convert cluster problems and silences to protobuf messages."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from cloudless.core.model import Silence
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problem_groups.faults import key_of
from cloudless.core.monitoring.problems.catalog import OBJECTS_MAX
from cloudless.rpc import codec
from cloudless.rpc.v1 import problem_pb2


def to_messages(problems: Iterable[ClusterProblem]) -> list[problem_pb2.ClusterProblem]:
    bounded = (replace(problem, workloads=problem.workloads[:OBJECTS_MAX]) for problem in problems)
    return [codec.to_message(problem, problem_pb2.ClusterProblem) for problem in bounded]


def to_silence_messages(
    silences: Iterable[Silence], listed: Iterable[ClusterProblem]
) -> list[problem_pb2.ActiveSilence]:
    matches = {(key_of(problem), problem.silenced_until_ms) for problem in listed}
    return [
        problem_pb2.ActiveSilence(
            problem_id=silence.problem_id,
            namespace=silence.namespace,
            until_ms=silence.until_ms,
            reason=silence.reason,
            created_by=silence.created_by,
            matched=(silence.fault, silence.until_ms) in matches,
        )
        for silence in silences
    ]
