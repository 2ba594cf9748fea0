"""The key that selects Swarm's defaults is named, with the services that it changes."""

import pytest

from tests.unit.core.compose.converting import Converted


@pytest.mark.parametrize(("key", "value"), [("mode", "global"), ("rollback_config", "{parallelism: 1}")])
def test_the_key_is_named_and_an_awaited_job_does_not_restart_after_success(tmp_path, key, value):
    converted = Converted(
        tmp_path,
        f"""
        services:
          logs: {{image: a, restart: always, deploy: {{{key}: {value}}}}}
          seed: {{image: a}}
          migrate: {{image: a}}
          web:
            image: a
            restart: always
            healthcheck: {{test: "true"}}
            depends_on: {{migrate: {{condition: service_completed_successfully}}}}
        """,
    )
    assert converted["migrate"]["restartPolicy"] == {"policy": "ON_FAILURE"}
    assert converted["seed"]["restartPolicy"] == {"policy": "ALWAYS"}
    (warning,) = converted.conversion.warnings
    assert warning.endswith(
        f"compose.yaml:2: services.logs.deploy.{key} selects Swarm's defaults for all services. "
        "Restarted even after exit code 0, unless you set `restart`: seed. Restarted when unhealthy: web"
    )


@pytest.mark.parametrize("setting", ["restart: always", "x-cloudless: {restartPolicy: {policy: ALWAYS}}"])
def test_defaults_that_change_nothing_are_not_reported(tmp_path, setting):
    converted = Converted(tmp_path, f"services: {{logs: {{image: a, deploy: {{mode: global}}, {setting}}}}}")
    assert converted.conversion.warnings == ()
