"""Look up the digest or layout of an image for a coordinator, either on this node or in the image's registry."""

from __future__ import annotations

from typing import Any

from cloudless.adapters.docker.container_config import container_name
from cloudless.adapters.docker.executor import DockerExecutor
from cloudless.adapters.docker.images import image_digests
from cloudless.adapters.docker.images.image_puller import inspect_image
from cloudless.adapters.docker.images.pulled_image_ledger import read_tags
from cloudless.adapters.docker.running_container.inspection import read_creation_time_ms
from cloudless.agent.api.missing_task import build_missing_task_error
from cloudless.agent.state.registry_logins import to_login
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.artifacts.image_layout import ImageLayout, parse_image_layout
from cloudless.errors import Conflict, ExecutorError, ExecutorUnavailable, ImageMissing
from cloudless.observability.secret_filter import redact_registered, register_secret
from cloudless.ports import ImageLogin
from cloudless.rpc import codec
from cloudless.rpc.v1 import database_check_pb2
from cloudless.rpc.v1.agent_pb2 import FindImageRequest, FindImageResponse


async def find_image(runner: TaskRunner, request: FindImageRequest) -> FindImageResponse:
    docker = next((executor for executor in runner.executors if isinstance(executor, DockerExecutor)), None)
    if docker is None:
        raise Conflict(f"cannot look up image {request.image}, because Docker is not available on this node")
    if request.layout_only:
        layout = await _find_layout(docker, request)
        return FindImageResponse(layout=codec.to_message(layout, database_check_pb2.ImageLayout) if layout else None)
    if request.in_registry:
        return await _find_in_registry(docker, request)
    name = request.image
    if request.task_id:
        if (task := runner.tasks.get(request.task_id)) is None:
            raise build_missing_task_error(runner, request.task_id)
        name = (await docker.engine.get(f"/containers/{container_name(task.id, task.attempt)}/json"))["Image"]
    document = await inspect_image(docker.engine, name)
    return await _describe_local(docker, request, document) if document is not None else FindImageResponse()


async def _find_layout(docker: DockerExecutor, request: FindImageRequest) -> ImageLayout | None:
    if request.pushed_digest:
        return await docker.find_pushed_layout(request.pushed_digest)
    if (document := await inspect_image(docker.engine, request.image)) is not None:
        return parse_image_layout(document.get("Config"))
    return await docker.images.look_up_layout(request.image, _read_login(request)) if request.in_registry else None


async def _find_in_registry(docker: DockerExecutor, request: FindImageRequest) -> FindImageResponse:
    try:
        if request.head_only:
            tag = await docker.images.look_up_tag(request.image, _read_login(request))
            return FindImageResponse(exists=True, digest=tag.digest, is_index=tag.is_index)
        document = await docker.images.inspect_in_registry(request.image, _read_login(request))
    except ExecutorUnavailable:
        raise
    except ExecutorError as error:
        return FindImageResponse(error=redact_registered(error.message))
    # Attestations are listed with the platform unknown/unknown.
    known = (entry for entry in document.get("Platforms") or () if entry.get("os") not in (None, "", "unknown"))
    platforms = dict.fromkeys(f"{entry['os']}/{entry.get('architecture')}" for entry in known)
    return FindImageResponse(exists=True, digest=document["Descriptor"]["digest"], platforms=list(platforms))


def _read_login(request: FindImageRequest) -> ImageLogin | None:
    register_secret(request.login.password)
    return to_login(request.login) if request.HasField("login") else None


async def _describe_local(
    docker: DockerExecutor, request: FindImageRequest, document: dict[str, Any]
) -> FindImageResponse:
    response = FindImageResponse(
        exists=True,
        image_id=document["Id"],
        created_at_ms=read_creation_time_ms(document),
        platforms=[f"{document['Os']}/{document.get('Architecture')}"] if document.get("Os") else [],
    )
    if "@" in request.image:
        response.digest = request.image.partition("@")[2]
        return response
    uses_containerd = await image_digests.has_containerd_store(docker.engine)
    digest = image_digests.read_digest(document, request.image, uses_containerd=uses_containerd)
    reference = f"{request.image}@{digest}"
    is_pulled = not uses_containerd or _was_pulled(docker, document, reference)
    verified = True if is_pulled else await _verify(docker, request, reference)
    response.needs_verification = verified is None
    if verified and digest:
        response.digest = digest
        await image_digests.retain_image(docker.engine, docker.images.ledger, reference, image_id=document["Id"])
    return response


def _was_pulled(docker: DockerExecutor, document: dict[str, Any], reference: str) -> bool:
    """Return whether the agent has pulled the image from this repository, or has already found it there."""
    pulled = docker.images.ledger.get_tags(document["Id"]) if docker.images.ledger is not None else ()
    is_retained = image_digests.build_retention_tag(reference) in read_tags(document)
    return is_retained or image_digests.get_repository(reference) in map(image_digests.get_repository, pulled)


async def _verify(docker: DockerExecutor, request: FindImageRequest, reference: str) -> bool | None:
    """Return whether the registry has the image, or None if that is unknown."""
    if not request.verify:
        return None
    try:
        return bool(await docker.images.inspect_in_registry(reference, _read_login(request)))
    except ImageMissing:
        return False
    except ExecutorError:
        return None
