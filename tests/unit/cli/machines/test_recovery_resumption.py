"""A recovery resumes the cluster only if a user confirms that the original cluster is gone."""

import json
from unittest.mock import MagicMock, Mock

import click
import pytest
from click.testing import CliRunner

from cloudless.cli.machines import host_setup
from cloudless.cli.options import confirmation
from cloudless.client.identity.contexts import Context
from cloudless.errors import BackupError
from cloudless.rpc.v1.recovery_pb2 import RecoveryReport


@pytest.fixture
def finish(monkeypatch):
    """Return a function that finishes a recovery. `answer` is None if there is no terminal."""
    monkeypatch.setattr(host_setup, "resume_automation", Mock())

    def run(answer, *reports, output="table"):
        options = MagicMock(output=output)
        options.find_context.return_value = Context(name="restored-abc", coordinators=(), cluster_id="c0ffee")
        monkeypatch.setattr(confirmation, "is_interactive", lambda: answer is not None)
        monkeypatch.setattr(host_setup, "complete_recovery", Mock(side_effect=reports))
        command = click.command()(lambda: host_setup.finish_recovery(options, Mock()))
        return CliRunner().invoke(command, input=answer)

    return run


@pytest.mark.parametrize(("answer", "resumes"), [(None, False), ("n\n", False), ("\nn\n", False), ("y\n", True)])
def test_the_answer_decides_whether_the_cluster_resumes(finish, answer, resumes):
    result = finish(answer, RecoveryReport(automation_paused=True))
    assert (result.exit_code, host_setup.resume_automation.called) == (0, resumes)
    assert ("run `cloudless cluster resume`" in result.stderr) != resumes


def test_the_document_shows_the_state_after_the_answer(finish):
    stdout = finish("y\n", RecoveryReport(automation_paused=True), output="json").stdout
    assert json.loads(stdout[stdout.index("{") :])["automationPaused"] is False


def test_a_drill_asks_nothing_and_prints_the_variables_that_select_it(finish):
    result = finish("y\n", RecoveryReport(automation_paused=True, drill=True))
    assert (result.exit_code, host_setup.resume_automation.called) == (0, False)
    assert "export CLOUDLESS_CONTEXT=restored-abc CLOUDLESS_CLUSTER_ID=c0ffee-drill\n" in result.stderr


@pytest.mark.parametrize("starts", [True, False])
def test_a_workload_that_waits_for_the_resumption_is_checked_again(finish, starts):
    paused = RecoveryReport(automation_paused=True, objects=[{"kind": "workload", "name": "web"}])
    resumed = RecoveryReport(objects=[{"kind": "workload", "name": "web", "recovered": starts}])
    assert isinstance(finish("y\n", paused, resumed).exception, BackupError) != starts
