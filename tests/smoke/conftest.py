"""Add the logs of the cluster to the report of a failed test, as the integration tests do."""

from tests.integration.conftest import pytest_runtest_makereport  # noqa: F401
