"""`order: start-first` overlaps the tasks of a service with a volume, or reports why it does not."""

import pytest

from tests.unit.core.compose.converting import Converted

ORDER = "services.web.deploy.update_config.order"
START_FIRST = {"maxSurge": 1, "maxUnavailable": 0}


def convert(tmp_path, settings, order="start-first"):
    text = f"""
    services:
      web: {{{settings}, deploy: {{update_config: {{order: {order}}}}}}}
      vpn: {{image: vpn}}
    volumes: {{data: }}
    """
    return Converted(tmp_path, text)


@pytest.mark.parametrize("mount", ["data:/data", "/data", "./data:/data"])
def test_the_tasks_overlap_without_a_change_to_their_template(tmp_path, mount):
    made = convert(tmp_path, f"image: web, volumes: ['{mount}']")
    stop_first = Converted(tmp_path, f"services: {{web: {{image: web, volumes: ['{mount}']}}}}\nvolumes: {{data: }}")
    assert made["web"]["rollout"] == {**START_FIRST, "overlapVolumes": True}
    assert made["web"]["volumes"] == stop_first["web"]["volumes"]
    assert ORDER in made.said("honoured")


@pytest.mark.parametrize(("mount", "order"), [("data:/data:ro", "start-first"), ("data:/data", "stop-first")])
def test_other_services_do_not_need_the_field(tmp_path, mount, order):
    assert "overlapVolumes" not in convert(tmp_path, f"image: web, volumes: ['{mount}']", order)["web"]["rollout"]


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ("image: 'postgres:16'", "two database servers"),
        ("image: 'library/redis:7', command: --appendonly yes", "two database servers"),
        ("image: custom, command: mongod", "two database servers"),
        ("image: web, network_mode: host", "the same ports"),
    ],
)
def test_a_service_that_cannot_run_twice_stops_first_with_a_note(tmp_path, settings, reason):
    made = convert(tmp_path, f"{settings}, volumes: ['data:/data']")
    assert made["web"]["rollout"] == {"maxSurge": 0, "maxUnavailable": 1}
    assert reason in made.said("differs")[ORDER]


def test_a_sidecar_stops_first_with_a_note(tmp_path):
    assert "always stops before" in convert(tmp_path, "image: web, network_mode: 'service:vpn'").said("differs")[ORDER]
