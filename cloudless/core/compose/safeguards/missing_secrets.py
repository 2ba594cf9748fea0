"""Detect an empty variable that would leave a service unprotected from its first deployment on."""

from __future__ import annotations

import re
from collections.abc import Iterator

from cloudless.core.compose.project import EmptyInput
from cloudless.core.compose.safeguards.empty_values import find_erased_variables
from cloudless.core.compose.safeguards.facts import SafeguardFacts
from cloudless.core.compose.safeguards.risk import Risk, RiskKind

_SECRET_WORD = re.compile(
    r"(?:password|passwd|passphrase|secret|token|apikey)(?:_|$)|(?:^|_)(?:pass|salt|(?<!public_)keys?)$|_pwd?$", re.I
)
_SETTING_SUFFIX = re.compile(
    r"_(?:algorithm|dir|enabled?|endpoint|expir[a-z]+|file|header|id|in|length|lifetime|name|path|ttl|type|ur[il])$",
    re.I,
)
"""A name such as PASSWORD_MIN_LENGTH only configures the use of a secret."""
_ADDRESS_NAME = re.compile(r"(?:^|_)(?:ip|addr|address|bind|host|interface|listen)$", re.I)


def find_missing_secrets(facts: SafeguardFacts) -> Iterator[Risk]:
    """A variable that would erase a deployed value is omitted, because `find_empty_values` reports it."""
    inputs = facts.desired.project.inputs
    deployed = {service: record.spec for service, record in facts.previous.items()}
    erased = find_erased_variables(inputs, facts.manifests, deployed, facts.last_source)
    required = (empty for empty in inputs.empty_variables if not (empty.is_optional or empty.may_be_literal))
    new = (empty for empty in required if empty.name not in erased and _is_new(facts, empty))
    effects = {empty.name: effect for empty in new if (effect := _describe_effect(empty))}
    for name, effect in effects.items():
        yield Risk(
            RiskKind.EMPTY_VALUE,
            f"variable {name} is unset or empty, so {effect}",
            f"set {name} in the project's env file or in the environment, or write `${{{name}:-}}` if it is optional",
        )


def _describe_effect(empty: EmptyInput) -> str:
    """Return "" if the empty value does no harm that can be predicted."""
    if _is_secret(empty.name) or _is_secret(_get_setting_name(empty)):
        return "the project would run with an empty password, secret or key"
    match empty.path[2:]:
        case ("ports", *_) if _ADDRESS_NAME.search(empty.name):
            return f"a port of service {empty.service} would be open to everyone"
        case ("labels", str(label)) if label.endswith(".middlewares"):
            return f"a route of service {empty.service} would lack a middleware, such as its login"
    return ""


def _is_secret(name: str) -> bool:
    return bool(_SECRET_WORD.search(name)) and not _SETTING_SUFFIX.search(name)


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
