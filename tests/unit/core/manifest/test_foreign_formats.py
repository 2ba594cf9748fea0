"""What is no manifest of ours is called by its name, with what to do."""

from __future__ import annotations

import pytest

from cloudless.adapters.yaml_documents import load_documents
from cloudless.core.manifest import parse_manifests
from cloudless.errors import InvalidSpec

OURS = "apiVersion: cloudless/v1\nkind: Workload\n"


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("services:\n  web: {image: nginx}\n  db: {image: postgres}\n", r"a Compose file; .* services \(web, db\)"),
        ("web:\n  image: nginx\n  ports: ['80:80']\n", r"a Compose file; .* \(web\)"),
        ("x-a: &a {image: nginx}\nservices:\n  web: {<<: *a}\n", "^[^;]*a Compose file; use `cloudless compose up`"),
        ("services:\n  web: {ports: !reset []}\n", "a Compose file; use `cloudless compose up`"),
        (f"{OURS}a: &a 1\nservices: *a\n", "aliases"),
        ("version: '3'\nvolumes: {data: {}}\n", "looks like part of a Compose file"),
        ("apiVersion: apps/v1\nkind: Deployment\n", "a Kubernetes Deployment: rewrite the containers"),
        ("apiVersion: v1\nkind: Service\n", "a Kubernetes Service: .* each workload has its own DNS name"),
        (
            "apiVersion: v1\nkind: Secret\n",
            "a Kubernetes Secret: run `cloudless secret set NAME -f FILE` to store each value",
        ),
        ("apiVersion: v1\nkind: ConfigMap\n", "`cloudless config set"),
        ("apiVersion: v1\nkind: Namespace\n", "a Kubernetes Namespace: cloudless supports only"),
        ('{"Job": {"ID": "web"}}', "a Nomad job file, which is not supported; convert each task group to a Workload"),
        (f"{OURS}spec:\n\treplicas: 1\n", r"not valid YAML: .*\(line 4, column 1\)"),
        (
            f"{OURS}metadata: {{name: a}}\nspec: {{image: a, environment: {{A: b}}}}\n",
            'unknown field "environment"; use env instead',
        ),
        (f"{OURS}metadata: {{name: a}}\nspec: {{image: a, depends_on: [b]}}\n", "use after instead"),
        (
            f"{OURS}metadata: {{name: a}}\nspec: {{image: a, healthcheck: {{}}}}\n",
            "use livenessProbe or readinessProbe instead",
        ),
        (f"{OURS}spec: \x1b[2J\n", "not valid YAML: unacceptable character #x001b"),
    ],
)
def test_the_cause_is_named(text: str, said: str) -> None:
    with pytest.raises(InvalidSpec, match=said) as refused:
        parse_manifests(load_documents(text))
    assert len(refused.value.problems) == 1


def test_a_space_that_nobody_typed_is_found_in_a_field() -> None:
    with pytest.raises(InvalidSpec, match=r'unknown field "replicas\\xa0"; did you mean replicas'):
        parse_manifests(load_documents(f"{OURS}metadata: {{name: a}}\nspec: {{command: [a], replicas\u00a0: 1}}\n"))


def test_a_misspelt_version_of_ours_is_no_other_tool() -> None:
    with pytest.raises(InvalidSpec, match=r"apiVersion: must be cloudless\.io/v1 or cloudless/v1"):
        parse_manifests(load_documents("apiVersion: v1\nkind: Workload\n"))
