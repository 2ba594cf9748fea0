"""The warning about a database without a volume."""

import pytest

from tests.unit.core.compose.converting import Converted


@pytest.mark.parametrize(
    ("settings", "warns"),
    [
        ("", True),
        ("command: -c max_connections=10", True),
        ("command: postgres -c fsync=off", True),
        ("command: sh -c 'sleep 1 && exec docker-entrypoint.sh postgres'", True),
        ("entrypoint: /start.sh", True),
        ("command: psql -h db -U postgres -f /migrate.sql", False),
        ("entrypoint: [sh, -c, 'until pg_isready; do sleep 1; done; psql -U postgres']", False),
        ("entrypoint: psql, command: -h db", False),
        ("command: /backup.sh, x-cloudless: {schedule: {cron: '@daily'}}", False),
    ],
)
def test_only_a_database_server_needs_a_volume(tmp_path, settings, warns):
    warnings = Converted(tmp_path, f"services: {{db: {{image: 'postgres:17', {settings}}}}}").conversion.warnings
    assert any("has no volume" in warning for warning in warnings) == warns
