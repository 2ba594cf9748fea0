"""Silence problems, and end their silences."""

from __future__ import annotations

from cloudless.client.transport.rpc_catalog import SILENCE_PROBLEM, UNSILENCE_PROBLEM
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1 import notification_pb2 as pb

_INT64_MAX = 2**63 - 1


def silence_problem(client: Client, problem_id: str, duration_s: int, reason: str) -> None:
    request = pb.SilenceProblemRequest(problem_id=problem_id, duration_s=min(duration_s, _INT64_MAX), reason=reason)
    client.call(SILENCE_PROBLEM, request)


def unsilence_problem(client: Client, problem_id: str) -> None:
    client.call(UNSILENCE_PROBLEM, pb.UnsilenceProblemRequest(problem_id=problem_id))
