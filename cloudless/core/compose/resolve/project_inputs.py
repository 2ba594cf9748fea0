"""Collect what the safeguards need to know about the files and variables of a project."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from posixpath import relpath

from cloudless.core.compose.project import ClusterBinding, EmptyInput, ProjectInputs
from cloudless.core.compose.resolve.diagnostics import Diagnostics
from cloudless.core.compose.resolve.document_tree import Node
from cloudless.core.compose.resolve.dotenv import read_templates
from cloudless.core.compose.resolve.file_loader import STDIN, FileLoader
from cloudless.core.compose.resolve.project_discovery import Scope
from cloudless.core.redaction import redact
from cloudless.core.text.environment import CLUSTER_VARIABLE

_CONTEXT_VARIABLE = "CLOUDLESS_CONTEXT"


def collect_inputs(assembled: Node, resolved: Node, scope: Scope, sources: FileLoader) -> ProjectInputs:
    """`assembled` still has the empty settings and `env_file`, and only `resolved` has the contents of these files."""
    findings = sources.findings
    empty_variables = (*_list_empty_variables(assembled, findings), *_list_empty_variables(resolved, findings))
    services = {name: assembled["services"][name] for name in resolved["services"].entries}
    return replace(
        read_settings(resolved, scope, findings),
        read_files=sources.list_read_files(),
        compose_files=tuple(relpath(file.value, scope.directory) for file in scope.files if file.value != STDIN),
        has_default_override=scope.has_default_override,
        set_variables=tuple(sorted(findings.set_variables)),
        empty_variables=tuple(dict.fromkeys(empty_variables)),
        empty_env_files=tuple(_list_empty_env_files(services, scope, sources)),
    )


def read_settings(document: Node, scope: Scope, findings: Diagnostics) -> ProjectInputs:
    bindings = tuple(_list_bindings(document, scope, findings))
    return ProjectInputs(bindings=bindings, confirm_risks=document["x-cloudless"]["confirmRisks"].value is not False)


def warn_about_context_variable(findings: Diagnostics) -> None:
    if (definition := findings.definitions.get(_CONTEXT_VARIABLE)) is not None:
        message = f"an env file cannot select a context; to refuse other clusters, set {CLUSTER_VARIABLE}=ID instead"
        findings.warn(definition.place, (_CONTEXT_VARIABLE,), message)


def _list_empty_variables(document: Node, findings: Diagnostics) -> Iterator[EmptyInput]:
    for path, node in document.walk():
        if path[2:3] == ("build",) and path[3:4] != ("args",):
            continue  # Settings such as `cache_from` are not deployed.
        for name in node.empty_variables:
            has_default = f"${{{name}:-" in node.source_text or f"${{{name}-" in node.source_text
            if has_default and path[2:3] in (("build",), ("labels",)):
                continue  # Often, only a CI job sets these.
            may_be_literal = _may_be_literal(name, node.source_text)
            yield EmptyInput(
                name, path, may_be_literal=may_be_literal, is_optional=name not in findings.required_variables
            )


def _may_be_literal(name: str, source_text: str) -> bool:
    prefix, reference, _ = source_text.partition(f"${name}")
    return bool(reference) and (prefix[-1:].isalnum() or reference not in redact(source_text))


def _list_empty_env_files(services: dict[str, Node], scope: Scope, sources: FileLoader) -> Iterator[EmptyInput]:
    for name, service in services.items():
        for entry in service["env_file"].items:
            file = entry["path"]
            text = sources.read_text(file) if sources.machine.is_file(file.value) else None
            if not read_templates(text or ""):
                yield EmptyInput(relpath(file.value, scope.directory), ("services", name, "env_file"))


def _list_bindings(document: Node, scope: Scope, findings: Diagnostics) -> Iterator[ClusterBinding]:
    setting = document["x-cloudless"]["cluster"]
    if setting.value is not None:
        yield ClusterBinding(setting.value, str(setting.place))
    if (definition := findings.definitions.get(CLUSTER_VARIABLE)) is not None:
        yield ClusterBinding(definition.value, str(definition.place))
    if CLUSTER_VARIABLE in scope.variables:
        yield ClusterBinding(scope.variables[CLUSTER_VARIABLE], f"the variable {CLUSTER_VARIABLE}")
