"""An image that a power cut has damaged is removed, so that it can be fetched again."""

from pathlib import Path

import pytest

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError
from cloudless.adapters.docker.images.image_puller import Images, find_intact_image, inspect_image
from cloudless.core.model import ImagePullPolicy
from tests.docker_engine import IMAGE

pytestmark = [pytest.mark.integration, pytest.mark.docker]


async def test_an_image_with_a_truncated_layer_is_removed_with_all_its_tags(docker_daemon):
    client, engine = docker_daemon.client(), Engine(docker_daemon.host)
    if client.info()["Driver"] != "overlay2":
        pytest.skip("needs the overlay2 driver")
    container = client.create_container(IMAGE, ["mkdir", "/new"], network_disabled=True)
    client.start(container)
    client.wait(container)
    client.commit(container, "damaged", "1")
    client.remove_container(container)
    client.tag("damaged:1", "damaged", "2")
    layer = Path((await find_intact_image(engine, "damaged:1"))["GraphDriver"]["Data"]["UpperDir"]).parent
    (layer / "lower").write_text("")
    with pytest.raises(EngineApiError, match="readlink"):
        await Images(engine).ensure("damaged:1", ImagePullPolicy.NEVER, print)
    assert layer.exists()
    assert await find_intact_image(engine, "damaged:1") is None
    assert await inspect_image(engine, "damaged:2") is None
    assert not layer.exists()
