"""Collect what a coordinator stores when it deploys a Compose file, and reject settings that need a checkout."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.plan.inventory import Inventory, list_contents
from cloudless.core.compose.problem_locations import find_cause
from cloudless.core.compose.project import KeyPath, Project
from cloudless.core.compose.project_identity import list_images
from cloudless.core.compose.self_contained.inputs_and_outputs import (
    ENV_FILE,
    MAIN_FILE,
    DeploymentContents,
    SourceViolation,
    SubmittedProject,
    SubmittedValue,
)
from cloudless.core.compose.self_contained.requirements import read_value
from cloudless.core.compose.self_contained.stored_source import (
    describe_remaining_secrets,
    map_secret_values,
    redact_files,
)
from cloudless.core.compose.self_contained.virtual_directory import VirtualDirectory
from cloudless.core.keys import Kind

VALUES_MAX = 100


def build_contents(
    submitted: SubmittedProject, project: Project, conversion: Conversion, directory: VirtualDirectory
) -> DeploymentContents:
    values = tuple(
        SubmittedValue(
            is_secret=kind is Kind.SECRET, name=content.name, place=content.place, value=read_value(content, directory)
        )
        for kind, content in list_contents(conversion.prerequisites)
        if not content.external
    )
    secrets = [secret.text for secret in conversion.prerequisites.secrets.values()]
    files = submitted.files
    compose_file, env_file = redact_files(files[MAIN_FILE].decode(), files[ENV_FILE].decode(), project, secrets)
    secret_values = map_secret_values(files[ENV_FILE].decode(), project)
    return DeploymentContents(
        values=values,
        images=list_images(project),
        compose_file=compose_file,
        env_file=env_file,
        confirmations=tuple(describe_remaining_secrets({MAIN_FILE: compose_file, ENV_FILE: env_file}, secret_values)),
        warnings=tuple(_describe_plaintext_uses(conversion, values, secret_values)),
    )


def _describe_plaintext_uses(
    conversion: Conversion, values: Sequence[SubmittedValue], secret_values: Mapping[str, str]
) -> Iterator[str]:
    """Find the secrets that also reach a config or a service's environment, for example through `env_file: .env`."""
    texts = {f"config {entry.name}": entry.value.decode() for entry in values if not entry.is_secret}
    for service, manifest in conversion.manifests.items():
        texts[f"the environment of service {service}"] = "\0".join(map(str, manifest["spec"].get("env", {}).values()))
    for subject, text in texts.items():
        if names := ", ".join(name for name, value in secret_values.items() if value in text):
            yield f"{subject} contains the secret value of {names} in plaintext, so viewers may be able to read it"


def find_local_dependencies(
    project: Project, conversion: Conversion, inventory: Inventory
) -> Iterator[SourceViolation]:
    """Find the settings that need a build or an upload. Images and folders from an earlier `compose up` are reused."""

    def reject(path: KeyPath, message: str, hint: str) -> SourceViolation:
        return SourceViolation(message, project.find_location(path), path, hint)

    needs = conversion.prerequisites
    for service, build in needs.builds.items():
        if not inventory.is_image_stored(build.image):
            hint = "replace `build` with an `image` from a registry, or deploy the project from a checkout"
            yield reject(("services", service, "build"), "an image cannot be built without local files", hint)
    for service, manifest in conversion.manifests.items():
        for index, mount in enumerate(manifest["spec"].get("volumes", ())):
            folder = needs.folders.get(mount.get("folder"))
            if folder is not None and not (folder.missing and folder.name in inventory.folders):
                cause = find_cause(conversion, service, f"spec.volumes[{index}]")
                hint = "use a named volume for data, or a config with `content` for a file"
                yield reject(cause.path[:4] if cause else ("services", service), f"{folder.path} is a local path", hint)
    for name, secret in needs.secrets.items():
        if secret.file:
            hint = "use `environment: NAME`, and set the variable NAME"
            yield reject(("secrets", name, "file"), "a secret cannot be read from a file", hint)
    if len(needs.secrets) + len(needs.configs) > VALUES_MAX:
        message = f"the project has more than {VALUES_MAX} secrets and configs"
        yield SourceViolation(message, hint="deploy the project from a checkout")
