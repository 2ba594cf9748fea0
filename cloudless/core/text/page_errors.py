"""Describe a failure of the home page check."""

from __future__ import annotations

from cloudless.core.model import PageError

SKIP_CHECK_ADVICE = "to turn off this check, add `x-cloudless: {rollout: {skipHomePageCheck: true}}` to the service"


def describe_page_error(error: PageError) -> str:
    result = f"status {error.status}" if error.status else "no HTTP response"
    return f"the home page of {error.page} returns {result}"
