"""Print the results of `image outdated`, and confirm and follow `image update`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from contextlib import nullcontext

import click

from cloudless.cli.interaction.risks import review_risks
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.confirmation import confirm_plan, describe_cluster
from cloudless.cli.options.durations import format_age
from cloudless.cli.output.formats import Column, Listing, show_list, show_result
from cloudless.cli.output.object_views import now_ms
from cloudless.cli.output.serialization import to_plain
from cloudless.client.compose.observation import read_observed_project
from cloudless.client.compose.releases.history import suggest_rollback
from cloudless.client.compose.releases.release_wait import ReleaseWait
from cloudless.client.operations.workloads.image_updates import check_images, deploy_update, plan_update
from cloudless.client.operations.workloads.risks import read_risk
from cloudless.client.operations.workloads.rollouts import AWAITING_PROMOTION, wait_rolled_out
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.names import shorten_digest
from cloudless.core.compose.plan.steps import StartupPlan
from cloudless.core.text.control_characters import escape_controls
from cloudless.rpc.v1.image_pb2 import DeployedImage, UpdateImageResponse

_DEFAULT_STATES = ("outdated", "unknown", "unpinned")
_IMAGES: Listing[DeployedImage] = Listing(
    kind="image",
    name=lambda image: image.image,
    plain=to_plain,
    columns=[
        Column("NAMESPACE", lambda image: image.namespace),
        Column("IMAGE", lambda image: image.image.partition("@")[0]),
        Column("STATE", lambda image: image.state),
        Column("DEPLOYED", lambda image: _format_digest(image.deployed_digest)),
        Column("REGISTRY", lambda image: _format_digest(image.registry_digest)),
        Column("CHECKED", lambda image: format_age(image.checked_at_ms, now_ms())),
        Column("WORKLOADS", lambda image: ",".join(image.workloads)),
    ],
)


def show_outdated(options: Options, *, shows_all: bool) -> None:
    with options.client() as client:
        images = check_images(client, options.namespace, read=options.read())
    shown = [image for image in images if shows_all or image.state in _DEFAULT_STATES or image.notes]
    show_list(options, _IMAGES, shown, empty="no updates found" if images else "no workload uses an image")
    if images and options.output not in ("json", "yaml", "name"):
        _show_advice(images)


def update_image(
    options: Options,
    image: str,
    wait_timeout_s: float | None,
    *,
    dry_run: bool,
    assume_yes: bool,
    accepted: Collection[str],
) -> None:
    """Without `wait_timeout_s`, the rollouts are only started."""
    namespace = options.namespace or "default"
    with options.client() as client:
        plan = plan_update(client, namespace, image)
        _show_plan(plan)
        review_risks(client, accepted, list(map(read_risk, plan.risks)), dry_run=dry_run)
        if dry_run or not plan.plans:
            _show_outcome(options, image, plan, "would be updated (dry run)" if plan.plans else "is current")
            return
        confirm_plan(f"Deploy this update to cluster {describe_cluster()}?", yes=assume_yes)
        result = deploy_update(client, namespace, image, plan)
        if result.release_too_large:
            click.echo(f"warning: release {result.release} is too large to store and cannot be restored", err=True)
        if wait_timeout_s is not None:
            _wait_for_workloads(client, namespace, result, wait_timeout_s)
    outcome = "is being updated" if wait_timeout_s is None else "updated"
    _show_outcome(options, image, result, f"{outcome} in release {result.release}" if result.release else outcome)


def _show_advice(images: Sequence[DeployedImage]) -> None:
    counts = ", ".join(f"{count} {state}" for state, count in Counter(image.state for image in images).items())
    lines = ["", f"Images: {counts}."]
    lines += (f"{image.image} in {image.namespace}: {note}" for image in images for note in image.notes)
    if commands := dict.fromkeys(f"  {image.update_command}" for image in images if image.update_command):
        lines += ["", "To deploy an update, run:", *commands]
    for line in lines:
        click.echo(escape_controls(line), err=True)


def _show_plan(response: UpdateImageResponse) -> None:
    for plan in response.plans:
        click.echo(f"{plan.namespace}/{plan.name} will use digest {_format_digest(response.digest)}", err=True)
        downtime = f"the service is unavailable during the update, because {plan.interruption_reason}"
        for warning in [downtime, *plan.warnings] if plan.interrupted else plan.warnings:
            click.echo(f"  warning: {escape_controls(warning)}", err=True)


def _wait_for_workloads(client: Client, namespace: str, result: UpdateImageResponse, timeout_s: float) -> None:
    if result.release:
        click.echo(f"created release {result.release}", err=True)
        if (wait := ReleaseWait(client, namespace, result.release, timeout_s)).is_monitored():
            wait.run(read_observed_project(client, namespace), StartupPlan())
    with suggest_rollback(client, namespace) if result.release else nullcontext():
        for name, generation in sorted(result.generations.items()):
            summary = wait_rolled_out(client, namespace, name, timeout_s, generation, until=(AWAITING_PROMOTION,))
            click.echo(f"{namespace}/{name}: {summary}", err=True)


def _show_outcome(options: Options, image: str, response: UpdateImageResponse, outcome: str) -> None:
    document = {name: value for name, value in to_plain(response).items() if name != "header"}
    show_result(options, f"image/{image}" if options.output == "name" else f"image/{image} {outcome}", document)


def _format_digest(digest: str) -> str:
    return shorten_digest(digest.rpartition(":")[2]) or "-"
