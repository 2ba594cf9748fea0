"""The lists of `x-cloudless` are merged with the lists of the service."""

import pytest

from tests.unit.core.compose.converting import Converted

EXTRA = "{name: extra, mountPath: /extra, persistent: true}"


def convert(tmp_path, own, extension):
    service = f"{{image: a, {own}, x-cloudless: {{{extension}}}}}"
    return Converted(tmp_path, f"services: {{web: {service}}}\nvolumes: {{uploads: }}\nnetworks: {{back: }}")


@pytest.mark.parametrize(
    ("volumes", "expected"),
    [
        (f"[{EXTRA}]", [("/uploads", "uploads"), ("/extra", None)]),
        ("[{name: u, mountPath: /uploads, persistent: true, claim: other}]", [("/uploads", "other")]),
        ("[]", []),
    ],
)
def test_a_named_volume_stays_unless_the_extension_overrides_it(tmp_path, volumes, expected):
    spec = convert(tmp_path, "volumes: ['uploads:/uploads']", f"volumes: {volumes}")["web"]
    assert [(volume["mountPath"], volume.get("claim")) for volume in spec["volumes"]] == expected


@pytest.mark.parametrize(
    ("own", "extension", "field", "expected"),
    [
        ("command: [a, b]", "args: [c]", "args", ["c"]),
        ("networks: [back]", "networks: [front]", "networks", ["back", "front"]),
        ("restart: always", "networks: [front]", "networks", ["front"]),
        ("networks: [back]", "networks: [front, back]", "networks", ["front", "back"]),
    ],
)
def test_other_lists(tmp_path, own, extension, field, expected):
    assert convert(tmp_path, own, extension)["web"][field] == expected


def test_a_port_overrides_only_the_same_container_port(tmp_path):
    spec = convert(tmp_path, "ports: ['8000:80', '9000:90']", "ports: [{name: http, containerPort: 80}]")["web"]
    assert [(port["name"], port.get("publish")) for port in spec["ports"]] == [("tcp-90", 9000), ("http", None)]


def test_an_invalid_entry_is_not_blamed_on_the_line_that_it_overrides(tmp_path):
    made = convert(tmp_path, "volumes: ['uploads:/uploads']", "volumes: [{name: u, mountPath: /uploads, claim: c}]")
    assert list(made.said("refused")) == ["services.web.x-cloudless.volumes"]


def test_the_report_names_the_new_position_of_an_entry(tmp_path):
    said = convert(tmp_path, "volumes: [/extra, 'uploads:/uploads']", f"volumes: [{EXTRA}]").said("honoured")
    assert said["services.web.volumes[0].target"] == "`x-cloudless` overrides this setting"
    assert said["services.web.volumes[1].target"] == "becomes spec.volumes[0]"
