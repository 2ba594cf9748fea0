"""Detect a password, secret or key that would be deployed as an empty string for the first time."""

from __future__ import annotations

import re
from collections.abc import Iterator

from cloudless.core.compose.project import EmptyInput
from cloudless.core.compose.safeguards.empty_values import find_erased_variables
from cloudless.core.compose.safeguards.facts import SafeguardFacts
from cloudless.core.compose.safeguards.risk import Risk, RiskKind

_SECRET_NAME = re.compile(
    r"(?:password|passwd|passphrase|secret|token|secret_key_base|apikey|_pwd?|(?:^|_)(?:pass|(?<!public_)keys?))$",
    re.IGNORECASE,
)


def find_missing_secrets(facts: SafeguardFacts) -> Iterator[Risk]:
    """A variable that would erase a deployed value is omitted, because `find_empty_values` reports it."""
    inputs = facts.desired.project.inputs
    deployed = {service: record.spec for service, record in facts.previous.items()}
    erased = find_erased_variables(inputs, facts.manifests, deployed, facts.last_source)
    missing = (empty for empty in inputs.empty_variables if _is_required_secret(empty) and empty.name not in erased)
    for name in dict.fromkeys(empty.name for empty in missing if _is_new(facts, empty)):
        yield Risk(
            RiskKind.EMPTY_VALUE,
            f"variable {name} is unset or empty, so the project would run with an empty password, secret or key",
            f"set {name} in the project's env file or in the environment, or write `${{{name}:-}}` if it is optional",
        )


def _is_required_secret(empty: EmptyInput) -> bool:
    names = (empty.name, _get_setting_name(empty))
    return not (empty.is_optional or empty.may_be_literal) and any(map(_SECRET_NAME.search, names))


def _is_new(facts: SafeguardFacts, empty: EmptyInput) -> bool:
    if empty.name in facts.last_source.empty_inputs or (empty.service and empty.service not in facts.services):
        return False
    previous = facts.previous.get(empty.service)
    if previous is not None and (setting := _get_setting_name(empty)):
        return setting not in previous.spec.env
    predates_sources = bool(facts.previous) and not facts.last_source.files
    return not predates_sources


def _get_setting_name(empty: EmptyInput) -> str:
    """Return the name of the container's variable that gets the value, if any."""
    match empty.path[2:]:
        case ("environment", str(name)):
            return name
    return ""
