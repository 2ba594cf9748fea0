"""The previews of a project that has no services of its own."""

import pytest

from cloudless.client.transport.rpc_catalog import PREPARE_PREVIEW, SET_PREVIEW_SETTINGS
from cloudless.rpc.v1.preview_pb2 import PreparePreviewRequest, SetPreviewSettingsRequest
from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.dialog_steps import click, submit, wait_for_text
from tests.integration.console.page_audit import audit
from tests.integration.console.team import CONSOLE_CLUSTER
from tests.integration.console_page import go

pytestmark = [pytest.mark.integration, with_cluster(CONSOLE_CLUSTER)]
MANIFEST = f"""
apiVersion: cloudless/v1
kind: Workload
metadata: {{namespace: shop--pr-1, name: web}}
spec:
  executor: docker
  image: {IMAGE}
  replicas: 0
  ports: [{{name: http, containerPort: 80}}]
  ingress: [pr-1.preview.localhost]
"""


def test_previews_appear_under_their_project_and_an_operator_can_delete_them(team, tmp_path):
    admin = team.open()
    viewer, operator = (team.open_as(role, role, "shop", tmp_path) for role in ("viewer", "operator"))
    settings = {"project": "shop", "enabled": True, "domain": "preview.localhost"}
    team.cluster.call(SET_PREVIEW_SETTINGS, SetPreviewSettingsRequest(settings=settings))
    for name in ("pr-2", "pr-1"):
        team.cluster.call(PREPARE_PREVIEW, PreparePreviewRequest(project="shop", name=name))
    team.cluster.apply(MANIFEST)

    for page in (admin, viewer, operator):
        page.wait_for_selector("[data-project=shop] li:has-text('pr-1') >> text=empty")
        assert page.locator(".project h2").all_inner_texts() == ["shop"]
        page.get_by_role("link", name="pr-1").click()
        page.wait_for_selector("tr[data-key=web]")
        assert not page.get_by_role("link", name="Protection").count()
        page.get_by_role("link", name="Preview of shop").click()
        page.get_by_role("table", name="Previews").get_by_role("link", name="pr-1.preview.localhost").wait_for()
        assert page.get_by_role("button", name="Delete preview").count() == (0 if page is viewer else 2)
        assert page.complaints == []

    go(operator, "workloads/shop--pr-1/web")
    operator.reload()
    operator.wait_for_selector("[data-action=scale]:enabled")
    go(operator, "projects/shop")
    click(operator, "Delete preview pr-2")
    wait_for_text(operator, "all its data will be deleted")
    submit(operator, "Delete")
    operator.wait_for_selector("tr[data-key=pr-2]", state="detached")
    assert audit(operator, "previews") == []
