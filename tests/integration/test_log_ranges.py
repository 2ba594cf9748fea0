"""`logs` selects a time range from the output of a real container, and following ends with the range."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER, QUICK

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(COMPOSE_CLUSTER)]
COUNTER = "[sh, -c, 'i=0; while true; do echo $$((i=i+1)); sleep 0.3; done']"


def test_counter_output_is_cut_at_both_ends(shell, cluster):
    def read(*words):
        lines = shell.compose("logs", "--no-log-prefix", "--timestamps", *words).stdout.splitlines()
        return [(datetime.fromisoformat(time), int(number)) for time, number in map(str.split, lines)]

    shell.environment["TZ"] = "UTC"
    shell.write("compose.yaml", f"services: {{web: {{image: {IMAGE}, command: {COUNTER}, {QUICK}}}}}")
    shell.compose("up", "-d")
    end = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=5)
    until = f"{end - timedelta(seconds=1):%H:%M:%S}"
    followed = read("--follow", "--until", until)
    everything = read()
    assert followed == [line for line in everything if line[0] < end] != everything
    assert read("--until", until, "--tail", "2") == followed[-2:]
    last_second = [line for line in followed if line[0] >= end - timedelta(seconds=1)]
    assert read("--since", until, "--until", until) == last_second
