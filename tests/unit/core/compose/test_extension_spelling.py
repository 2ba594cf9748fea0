"""A misspelled `x-cloudless` is an error wherever the key is valid."""

import pytest

from cloudless.errors import InvalidSpec
from tests.unit.core.compose.converting import Converted

WEB = "services: {web: {image: a}}\n"
LEVELS = {
    "KEY": WEB + "KEY: {safeReleases: true}",
    "services.web.KEY": "services: {web: {image: a, KEY: {replicas: 2}}}",
    "services.web.volumes[0].KEY": "services: {web: {image: a, volumes: [{type: volume, target: /a, KEY: {a: 1}}]}}",
    "volumes.data.KEY": "services: {web: {image: a, volumes: ['data:/a']}}\nvolumes: {data: {KEY: {protect: {}}}}",
}


def list_errors(tmp_path, text):
    try:
        assert not Converted(tmp_path, text).conversion.rejected
    except InvalidSpec as error:
        return [str(problem).split(": ", 1)[1] for problem in error.problems]
    return []


@pytest.mark.parametrize("path", LEVELS)
@pytest.mark.parametrize("key", ["x-Cloudless", "x-cloudles", "x-cloudlesss", "x-couldless", "x-cloud_less"])
def test_a_misspelling_is_rejected(tmp_path, path, key):
    expected = f"{path}: this key is unknown; did you mean `x-cloudless`? If it belongs to another tool, rename it"
    assert list_errors(tmp_path, LEVELS[path].replace("KEY", key)) == [expected.replace("KEY", key)]


@pytest.mark.parametrize(
    ("text", "path"),
    [
        ("services: {web: {image: a, deploy: {x-cloudless: {replicas: 2}}}}", "services.web.deploy.x-cloudless"),
        (WEB + "networks: {default: {x-cloudless: {shared: true}}}", "networks.default.x-cloudless"),
    ],
)
def test_the_key_is_rejected_where_it_would_have_no_effect(tmp_path, text, path):
    assert list(Converted(tmp_path, text).said("refused")) == [path]


@pytest.mark.parametrize("text", LEVELS.values())
@pytest.mark.parametrize("key", ["X-cloudless", "x_cloudless", "cloudless"])
def test_a_wrong_prefix_is_rejected(tmp_path, text, key):
    assert Converted(tmp_path, text.replace("KEY", key)).conversion.rejected


@pytest.mark.parametrize("key", ["x-cloudless-defaults", "x-cloudless-db", "x-cloudflare", "x-serverless", "x-cloud"])
def test_other_extensions_are_not_reported(tmp_path, key):
    assert list_errors(tmp_path, f"{WEB}{key}: {{a: 1}}") == []


def test_a_key_that_holds_an_anchor_is_not_reported(tmp_path):
    text = "x-cloudless2: &two {replicas: 2}\nservices: {web: {image: a, x-cloudless: *two}}"
    assert list_errors(tmp_path, text) == []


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
    assert len(list_errors(tmp_path, text)) == 1
