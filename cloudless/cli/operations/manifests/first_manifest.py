"""A first manifest, from what a person says of a program: short, with a comment where a value may be unclear.

What is not said is left out, so that the defaults hold. The text is read by our own reader before anybody gets it.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from cloudless.core.redaction import redact_mapping

PORT = "http"


@dataclass(frozen=True, slots=True)
class Program:
    """What is to run. `port` 0: it listens on none. `job`: it ends by itself, and runs again only if it fails.

    `secrets` are variables whose values are secrets of the cluster: variable → secret.
    """

    name: str
    image: str = ""
    command: Sequence[str] = ()
    port: int = 0
    health: str = ""
    env: Mapping[str, str] = field(default_factory=dict)
    replicas: int = 1
    job: bool = False
    secrets: Mapping[str, str] = field(default_factory=dict)
    namespace: str = ""


def find_secrets(program: Program) -> dict[str, str]:
    """Return the variables that hold a password, a key or a token, each with a name for a secret."""
    shown = redact_mapping(program.env)
    clear = [name for name, value in program.env.items() if shown[name] != value]
    return {name: f"{program.name}-{name.lower().strip('_').replace('_', '-')}"[:63] for name in clear}


def use_secrets(program: Program, secrets: Mapping[str, str]) -> Program:
    """Return the program with these variables as secrets instead of in clear."""
    env = {name: value for name, value in program.env.items() if name not in secrets}
    return replace(program, env=env, secrets=secrets)


def write_first_manifest(program: Program) -> str:
    """Return the manifest. Raises InvalidSpec, which names the field that cannot be so."""
    from cloudless.adapters.yaml_documents import load_documents
    from cloudless.core.manifest import parse_manifests

    text = "\n".join(_lines(program)) + "\n"
    parse_manifests(load_documents(text))
    return text


def _lines(program: Program) -> Iterator[str]:
    yield "apiVersion: cloudless/v1"
    yield "kind: Workload"
    yield "metadata:"
    yield f"  name: {_text(program.name)}"
    if program.namespace:
        yield f"  namespace: {_text(program.namespace)}"
    yield "spec:"
    if program.image:
        yield f"  image: {_text(program.image)}"
    if program.command:
        yield f"  command: {json.dumps(list(program.command), ensure_ascii=False)}"
    if program.env:
        yield "  env:"
        yield from (f"    {_text(name)}: {_text(value)}" for name, value in program.env.items())
    if program.secrets:
        yield "  secrets:                   # `cloudless secret set NAME` stores one"
        yield from (f"    - {{name: {_text(name)}, env: {_text(env)}}}" for env, name in program.secrets.items())
    if program.port:
        yield from _port_lines(program)
    if program.health:
        yield "  readinessProbe:            # a task counts as ready once this page answers"
        yield f"    http: {{port: {PORT}, path: {_text(program.health)}}}"
        yield "    period: 2s               # how often it is asked"
    if program.job:
        yield "  restartPolicy:             # a job: it runs again only if it fails"
        yield "    policy: ON_FAILURE"
        yield "    maxRetries: 3"
    yield f"  replicas: {program.replicas}"
    if program.port and not program.image:
        yield "  rollout:"
        yield "    maxUnavailable: 1        # an update stops a task before the next one takes over its port"
    yield "  resources:"
    yield "    requests:                # reserved for each task"
    yield "      cpu: 100m              # a tenth of a core"
    yield "      memory: 128Mi"


def _port_lines(program: Program) -> Iterator[str]:
    yield "  ports:"
    yield f"    - name: {PORT}"
    if program.image:
        yield f"      containerPort: {program.port}".ljust(29) + "# each node chooses a free port of its own for it"
    else:
        yield f"      hostPort: {program.port}".ljust(29) + "# only one task per node can have it; 0: any free port,"
        yield " " * 29 + f"# which the program finds in CLOUDLESS_PORT_{PORT.upper()}"


def _text(value: str) -> str:
    """Return the text as YAML reads it back: plain where that is safe."""
    plain = value and all(char.isalnum() or char in "-_./" for char in value) and value.isascii()
    return (
        value if plain and value[0].isalpha() and not _means_something(value) else json.dumps(value, ensure_ascii=False)
    )


def _means_something(word: str) -> bool:
    return word.lower() in ("true", "false", "yes", "no", "on", "off", "null", "y", "n")
