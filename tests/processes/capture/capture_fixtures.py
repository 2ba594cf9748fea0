"""The setup that `test_capture` shares with other test modules."""

import pytest

only_process = pytest.mark.parametrize("daemon", ["process"], indirect=True)
only_docker = pytest.mark.parametrize("daemon", [pytest.param("docker", marks=pytest.mark.docker)], indirect=True)
