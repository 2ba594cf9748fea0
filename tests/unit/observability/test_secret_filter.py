"""Values given as secrets are taken out of whatever quotes them; how many are remembered is bounded."""

from __future__ import annotations

from types import SimpleNamespace

from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import TaskObserved, TaskSpec, TaskState
from cloudless.observability import secret_filter
from cloudless.observability.secret_filter import (
    SECRETS_MAX,
    redact_registered,
    redact_secrets,
    register_environment_secrets,
    register_secret,
)

DIGEST = "sha256:" + "0a1b2c3d" * 8


def test_a_failure_that_quotes_a_secret_is_reported_without_it() -> None:
    register_environment_secrets({"DB_PASSWORD": "hunter2!", "MODE": "fast-lane"})
    book = ReportBuffer()
    for said in (f"no image {DIGEST} for hunter2!", "the fast-lane is closed"):
        book.put(TaskObserved(task_id=said, node_id="n1", sequence=1, state=TaskState.FAILED, message=said))
    assert [report.message for report in book.pending()] == [
        f"no image {DIGEST} for [redacted]",
        "the fast-lane is closed",
    ]


def test_logs_are_cleaned_of_what_looks_like_a_secret_too() -> None:
    assert redact_registered("token=abcdefgh") == "token=abcdefgh"
    assert redact_secrets("token=abcdefgh") == "token=[redacted]"


def test_short_values_are_words_like_any_other() -> None:
    register_secret("on", "5432", "")
    assert redact_secrets("on port 5432") == "on port 5432"


def test_the_oldest_secrets_are_forgotten_first() -> None:
    register_secret("the-first", *(f"secret-{n}" for n in range(SECRETS_MAX)))
    assert len(secret_filter._secrets) == SECRETS_MAX
    assert redact_registered("the-first") == "the-first"
    assert redact_registered(f"secret-{SECRETS_MAX - 1}") == "[redacted]"


def test_a_password_is_not_revealed_by_a_gap_in_a_public_name() -> None:
    register_secret("wordpress")
    task = SimpleNamespace(namespace="my-wordpress", workload="web", spec=TaskSpec(image="wordpress:latest"))
    secret_filter.register_public_names(task)
    message = "my-wordpress/web: loading image wordpress:latest"
    assert redact_registered(message) == message
    assert redact_registered("-pwordpress A=wordpress me:wordpress@db") == "-p[redacted] A=[redacted] me:[redacted]@db"
