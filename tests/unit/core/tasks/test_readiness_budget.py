"""A readiness probe is exhausted no earlier than Docker would report the container as unhealthy."""

from dataclasses import replace

import pytest

from cloudless.core.model import Probe, ProbeKind
from cloudless.core.tasks.probes import merge_image_healthcheck
from cloudless.core.tasks.readiness_budget import ReadinessBudget
from cloudless.core.tasks.state_machine_types import ProbePurpose

CHECK = Probe(kind=ProbeKind.EXEC, command=("check",), period_s=15.0, failure_threshold=3)
PORT_CHECK = Probe(kind=ProbeKind.TCP, port="http", prefers_image=True, required_ports=("http",))
FROM_IMAGE = merge_image_healthcheck(PORT_CHECK, replace(CHECK, initial_delay_s=100.0), ProbePurpose.READINESS)


def count_calls(record):
    return next(calls for calls in range(1, 1000) if record())


@pytest.mark.parametrize(
    ("probe", "duration_s", "seconds"),
    [(CHECK, 0, 45), (CHECK, 1, 48), (replace(CHECK, start_period_s=20.0), 0, 65), (FROM_IMAGE, 0, 145)],
)
def test_frequent_checks_do_not_use_up_the_retries(probe, duration_s, seconds):
    budget = ReadinessBudget(probe)
    assert count_calls(lambda: budget.record_check_failure("failed", 1.0, duration_s)) == seconds


def test_the_start_period_ends_with_the_first_success():
    budget = ReadinessBudget(FROM_IMAGE)
    budget.record_check_failure("failed", 1.0, 0.0)
    budget.record_success(has_passed=True)
    assert count_calls(lambda: budget.record_check_failure("failed", 15.0, 0.0)) == 3


@pytest.mark.parametrize(
    ("probe", "elsewhere", "seconds"), [(PORT_CHECK, True, 60), (PORT_CHECK, False, 300), (FROM_IMAGE, True, 100)]
)
def test_a_wrong_port_fails_sooner_than_a_slow_start(probe, elsewhere, seconds):
    budget = ReadinessBudget(probe)
    assert count_calls(lambda: budget.record_port_failure("closed", 1.0, listens_elsewhere=elsewhere)) == seconds
