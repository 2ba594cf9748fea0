"""Everything that the OpenAPI document of the HTTP API promises, tried at random on a real coordinator without TLS."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
import schemathesis
from hypothesis import HealthCheck, Phase, given, settings
from schemathesis import GenerationMode
from schemathesis.checks import not_a_server_error
from schemathesis.specs.openapi.checks import positive_data_acceptance

from tests.integration.cluster import COORDINATORS, LocalCluster
from tests.integration.cluster_spec import ClusterSpec, run_cluster

pytestmark = pytest.mark.integration
EXAMPLES_MAX = {True: 1, False: 3}
"""For a method by its own name, and for a path of a resource: what is behind both is the same."""
# They take long, or wait for somebody else; the streams have no end.
LEFT_OUT = {"MakeRoom", "StoreBackup", "JoinRaftCluster", "Watch", "WatchEndpoints", "ReadLogs"}


@pytest.fixture(scope="module")
def plain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with run_cluster(ClusterSpec(coordinators=1, agents=("agent-1",)), tmp_path_factory.mktemp("plain")) as cluster:
        yield cluster


def no_bug(context: Any, response: Any, case: Any) -> None:
    """A status of 500 and above says that something cannot be done now; never that something broke."""
    if response.status_code >= 500:
        problem = response.json()
        assert problem["code"] != "internal", response.text
        assert problem["retryable"] or response.status_code == 500, response.text


@pytest.mark.parametrize("mode", list(GenerationMode))
def test_whatever_is_asked_the_answer_is_as_the_document_says(plain: LocalCluster, mode: GenerationMode) -> None:
    base = f"http://{plain.processes[COORDINATORS[0]].address('http')}"
    schema = schemathesis.openapi.from_url(f"{base}/openapi.json")
    operations: list[Any] = [one.ok() for one in schema.get_all_operations()]  # type: ignore[union-attr]
    methods = {one.label: one.definition.raw.get("x-method", "").rpartition("/")[2] for one in operations}
    chosen = [one for one in operations if methods[one.label] and methods[one.label] not in LEFT_OUT]
    assert len(chosen) > 100
    for operation in chosen:

        @settings(
            max_examples=EXAMPLES_MAX["Service/" in operation.path], deadline=None, database=None, derandomize=True,
            phases=[Phase.generate], suppress_health_check=list(HealthCheck),
        )  # fmt: skip
        @given(case=operation.as_strategy(generation_mode=mode))
        def ask(case: schemathesis.Case) -> None:
            if mode.is_positive or "Request-Timeout" not in case.headers:
                case.headers["Request-Timeout"] = "0.2"  # a read may wait for a revision of the far future
            excluded: list[Any] = [not_a_server_error, positive_data_acceptance]
            case.call_and_validate(base_url=base, additional_checks=[no_bug], excluded_checks=excluded)

        ask()
    assert "Traceback" not in plain.processes[COORDINATORS[0]].log.read_text()
