"""The values in `env` are redacted for viewers, and applying a redacted manifest preserves them."""

from dataclasses import replace

import pytest

from cloudless.core.manifest import redact_record, restore_annotations, restore_redacted_values
from cloudless.core.model import (
    ConfigFile,
    EventRecord,
    PreDeployStep,
    Probe,
    ProbeKind,
    RevisionRecord,
    TaskDesired,
    WorkloadRecord,
    WorkloadSpec,
)
from cloudless.core.redaction import REDACTED
from cloudless.errors import InvalidSpec
from tests.harness.builders import build_task_template

ENV = {"URL": "http://u:tiger@db/", "SMTP_LOGIN": "me:correcthorse", "LDAP_BIND": "Winter-2026", "MODE": "fast"}
ENV |= {"EMPTY": ""}
SHOWN = dict.fromkeys(ENV, REDACTED) | {"EMPTY": ""}
SPEC = WorkloadSpec(command=("run",), env=ENV)


@pytest.mark.parametrize(
    "record",
    [
        WorkloadRecord(namespace="a", name="web", uid="u", spec=SPEC),
        RevisionRecord(namespace="a", workload="web", workload_uid="u", generation=1, spec=SPEC),
        TaskDesired(
            id="t", namespace="a", workload="web", workload_uid="u", task_generation=1, slot=0, node_id="n1",
            spec=replace(build_task_template(), env=ENV),
        ),
    ],
)  # fmt: skip
def test_every_record_with_an_env_is_shown_without_secrets(record):
    assert redact_record(record).spec.env == SHOWN
    harmless = replace(record, spec=replace(record.spec, env={"EMPTY": ""}))
    assert redact_record(harmless) is harmless


def test_the_variables_of_a_pre_deploy_step_are_hidden_and_restored():
    spec = replace(SPEC, pre_deploy=(PreDeployStep(env=ENV),))
    shown = redact_record(WorkloadRecord(namespace="a", name="web", uid="u", spec=spec)).spec
    assert shown.pre_deploy[0].env == SHOWN
    assert restore_redacted_values(shown, spec) == spec


def test_annotations_are_shown_without_secrets_and_mean_what_is_stored():
    held = {"backup/password": "tiger", "note": "fast"}
    shown = redact_record(WorkloadRecord(namespace="a", name="web", uid="u", spec=SPEC, annotations=held)).annotations
    assert shown == {"backup/password": REDACTED, "note": "fast"}
    assert restore_annotations({**shown, "note": "slow"}, held) == {"backup/password": "tiger", "note": "slow"}
    with pytest.raises(InvalidSpec, match=r"metadata\.annotations\.other"):
        restore_annotations({"other": REDACTED}, held)


def test_other_records_are_shown_as_they_are():
    event = EventRecord(id="1", at_ms=1, kind="X", subject="task/t", message="password=tiger")
    assert redact_record(event) is event
    assert redact_record(None) is None


def test_what_was_shown_means_what_is_stored():
    assert restore_redacted_values(replace(SPEC, env=SHOWN), SPEC) == SPEC
    edited = replace(SPEC, env={**SHOWN, "MODE": "slow", "NEW": "1"})
    assert restore_redacted_values(edited, SPEC).env == {**ENV, "MODE": "slow", "NEW": "1"}
    odd = replace(SPEC, env={"NOTE": REDACTED})
    assert restore_redacted_values(odd, odd) == odd, "somebody wrote that word himself"


@pytest.mark.parametrize(
    "env", [{"OTHER_PASSWORD": REDACTED}, {"URL": f"http://x:{REDACTED}@db/"}, {"EMPTY": REDACTED}]
)
def test_a_redacted_variable_without_a_stored_value_is_rejected(env):
    for held in (SPEC, None):
        with pytest.raises(InvalidSpec) as caught:
            restore_redacted_values(replace(SPEC, env=env), held)
        assert [problem.field for problem in caught.value.problems] == [f"spec.env.{next(iter(env))}"]


WORDS = ("run", "--password", "tiger", "--url=http://u:tiger@db/", "--mode", "fast")
HIDDEN = ("run", "--password", REDACTED, f"--url=http://u:{REDACTED}@db/", "--mode", "fast")
PROBE = Probe(kind=ProbeKind.EXEC, command=("check", "--token=tiger"), path="/?token=tiger")


def test_commands_arguments_probes_and_files_hide_theirs_too():
    spec = replace(SPEC, env={}, command=WORDS, args=("PGPASSWORD=tiger psql",), liveness_probe=PROBE)
    spec = replace(spec, files=(ConfigFile(path="a", content="user: ann\npassword: tiger\n"),))
    shown = redact_record(WorkloadRecord(namespace="a", name="web", uid="u", spec=spec)).spec
    assert shown.command == HIDDEN
    assert shown.args == (f"PGPASSWORD={REDACTED} psql",)
    assert "tiger" not in repr(shown)
    assert restore_redacted_values(shown, spec) == spec
    assert restore_redacted_values(replace(shown, command=("nice", *HIDDEN)), spec).command == ("nice", *WORDS)


@pytest.mark.parametrize(
    "command", [("run", REDACTED), ("run", "--pin", REDACTED), (f"--url=http://x:{REDACTED}@db/",)]
)
def test_a_redacted_argument_without_a_stored_value_is_rejected(command):
    with pytest.raises(InvalidSpec) as caught:
        restore_redacted_values(replace(SPEC, command=command), replace(SPEC, command=WORDS))
    assert [problem.field for problem in caught.value.problems] == ["spec.command"]
