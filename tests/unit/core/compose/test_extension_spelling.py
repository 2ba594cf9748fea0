"""A misspelled `x-cloudless` causes a warning wherever the key is valid."""

import pytest

from tests.unit.core.compose.converting import Converted

WEB = "services: {web: {image: a}}\n"
LEVELS = {
    "KEY": WEB + "KEY: {safeReleases: true}",
    "services.web.KEY": "services: {web: {image: a, KEY: {replicas: 2}}}",
    "services.web.volumes[0].KEY": "services: {web: {image: a, volumes: [{type: volume, target: /a, KEY: {a: 1}}]}}",
    "volumes.data.KEY": "services: {web: {image: a, volumes: ['data:/a']}}\nvolumes: {data: {KEY: {protect: {}}}}",
}


def list_warnings(tmp_path, text):
    conversion = Converted(tmp_path, text).conversion
    assert not conversion.rejected
    return [warning.split(": ", 1)[1] for warning in conversion.warnings if "did you mean" in warning]


@pytest.mark.parametrize("path", LEVELS)
@pytest.mark.parametrize("key", ["x-Cloudless", "x-cloudles", "x-cloudlesss", "x-couldless", "x-cloud_less"])
def test_a_misspelling_is_reported_and_the_file_is_accepted(tmp_path, path, key):
    expected = f"{path}: the settings in `KEY` are ignored; did you mean `x-cloudless`?"
    assert list_warnings(tmp_path, LEVELS[path].replace("KEY", key)) == [expected.replace("KEY", key)]


@pytest.mark.parametrize("text", LEVELS.values())
@pytest.mark.parametrize("key", ["X-cloudless", "x_cloudless", "cloudless"])
def test_a_wrong_prefix_is_rejected(tmp_path, text, key):
    assert Converted(tmp_path, text.replace("KEY", key)).conversion.rejected


@pytest.mark.parametrize("key", ["x-cloudless-defaults", "x-cloudless-db", "x-cloudflare", "x-serverless", "x-cloud"])
def test_other_extensions_are_not_reported(tmp_path, key):
    assert list_warnings(tmp_path, f"{WEB}{key}: {{a: 1}}") == []


def test_a_key_that_holds_an_anchor_is_not_reported(tmp_path):
    text = "x-cloudless2: &two {replicas: 2}\nservices: {web: {image: a, x-cloudless: *two}}"
    assert list_warnings(tmp_path, text) == []


@pytest.mark.parametrize(
    "text",
    [
        "x-base: &base {image: a, x-Cloudless: {}}\nservices: {web: {<<: *base}, api: *base}",
        "include: [../base.yaml]",
        "services: {web: {extends: {file: ../base.yaml, service: web}}}",
    ],
)
def test_an_inherited_misspelling_is_reported_once(tmp_path, text):
    (tmp_path / "base.yaml").write_text("services: {web: {image: a, x-Cloudless: {}}}")
    assert len(list_warnings(tmp_path, text)) == 1
