"""Neither a command with `--preview` nor a command that it suggests selects production."""

import pytest
from click.testing import CliRunner

from cloudless.cli.commands.compose.deploy import down
from cloudless.cli.compose.preview_hints import select_preview_in_messages
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.client.progress import report, reporting_to
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.core.model import PreviewRecord
from cloudless.errors import Conflict
from tests.unit.cli.compose.projects import write


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        ("run `cloudless compose down -v`", "run `cloudless compose --preview pr-1 down -v`"),
        ("`cloudless logs -p shop--pr-1`", "`cloudless logs --preview pr-1 -p shop`"),
        ("run `up` again", "run `up --preview pr-1` again"),
        ("`cloudless rollback -n shop--pr-1`, `cloudless down --preview pr-1`, `uploads`, `compose.yaml`", None),
    ],
)
def test_suggested_commands_select_the_preview(message, expected):
    events = []
    with reporting_to(events.append), select_preview_in_messages("pr-1"):
        report(message)
    with pytest.raises(Conflict) as raised, select_preview_in_messages("pr-1"):
        raise Conflict(message, hint=message)
    assert {events[0].message, raised.value.message, raised.value.hint} == {expected or message}


def test_an_empty_name_is_rejected():
    result = CliRunner().invoke(down, ["--preview", ""])
    assert (result.exit_code, "must not be empty" in result.output) == (2, True)


def test_the_url_is_available_for_interpolation(tmp_path):
    file = tmp_path / "compose.yaml"
    file.write_text('{name: shop, services: {web: {image: web, environment: {URL: "${CLOUDLESS_PREVIEW_URL:?}"}}}}')
    choice = ProjectOptions(files=(str(file),), preview="pr-1")
    assert choice.resolve_namespace(choice.load()) == "shop--pr-1"
    choice.preview_record = PreviewRecord(namespace="shop--pr-1", host="pr-1.p.test")
    assert choice.load().document["services"]["web"]["environment"] == {"URL": "https://pr-1.p.test"}


@pytest.mark.parametrize("copied", [[], ["preview-login"]])
def test_up_warns_if_nobody_can_sign_in_to_the_preview(compose, cluster, coordinator, copied):
    record = {"namespace": "shop--pr-1", "project": "shop", "name": "pr-1", "host": "pr-1.p.test", "secrets": copied}
    coordinator.answer(rpc.PREPARE_PREVIEW, rpc.PREPARE_PREVIEW.response(preview=record))
    coordinator.answer(rpc.LIST_PREVIEWS, rpc.LIST_PREVIEWS.response(settings=[{"project": "shop"}]))
    coordinator.answer(rpc.LIST_SECRETS, rpc.LIST_SECRETS.response(secrets=[{"name": "preview-login"}]))
    write({"web": {"image": "x"}})
    printed = compose("up", "-d", "--preview", "pr-1").stderr
    assert ("nobody can sign in" in printed, "previews have no internet access" in printed) == (not copied, True)


@pytest.mark.parametrize(
    ("version", "with_data", "code"), [("0.14.2", False, 5), ("0.14.2", True, 0), ("0.15.0", False, 0)]
)
def test_a_coordinator_that_would_leave_a_preview_public_stops_up(
    compose, cluster, coordinator, version, with_data, code
):
    record = {"namespace": "shop--pr-1", "project": "shop", "name": "pr-1", "with_data": with_data}
    status = {"feature_level": "0.14", "version": "0.15.0", "coordinators": [{"record": {"version": version}}]}
    coordinator.answer(rpc.GET_STATUS, rpc.GET_STATUS.response(**status))
    coordinator.answer(rpc.LIST_RELEASES, rpc.LIST_RELEASES.response())
    coordinator.answer(rpc.PREPARE_PREVIEW, rpc.PREPARE_PREVIEW.response(preview=record))
    coordinator.answer(rpc.LIST_PREVIEWS, rpc.LIST_PREVIEWS.response(settings=[{"project": "shop"}]))
    write({"web": {"image": "x"}})
    printed = compose("up", "-d", "--preview", "pr-1", code=code).stderr
    prepared = [request for request in coordinator.requests if isinstance(request, rpc.PREPARE_PREVIEW.request)]
    assert ("without a login" in printed, all(request.dry_run for request in prepared)) == (bool(code), bool(code))
