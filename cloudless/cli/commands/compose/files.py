"""`compose convert|config`: what the files come to. Neither needs a cluster or Docker."""

from __future__ import annotations

import click

from cloudless.cli.commands.compose.options import ProjectCommand, chosen, services_argument
from cloudless.cli.options.applicability import no_names
from cloudless.cli.options.values import Options


@click.command("convert", cls=ProjectCommand)
@services_argument
@click.option("--explain", is_flag=True, help="Instead list every line with what becomes of it.")
@click.pass_context
def convert(ctx: click.Context, services: tuple[str, ...], explain: bool) -> None:
    """Print the manifests of the services, for `workload apply`, and say what has to be pushed or set first."""
    from cloudless.cli.compose import converted
    from cloudless.cli.compose.facts import observe_files
    from cloudless.cli.compose.views import VERDICTS, list_first_steps
    from cloudless.cli.output.formats import show_list, show_plain
    from cloudless.cli.output.terminal import echo_lines
    from cloudless.core.compose.claims import list_custom_names

    options = ctx.ensure_object(Options)
    if options.output == "name" and not explain:
        raise click.UsageError("--output name cannot be used with this command: it prints manifests. Omit the option.")
    project = chosen().load(services)
    facts = observe_files(chosen(), project)
    if has_custom_names := bool(list_custom_names(project)):
        from cloudless.cli.compose.safeguards import converted_volumes  # loads the cluster's client

        facts = converted_volumes.add_deployed_claims(options, project, facts)
    conversion = converted.narrow(converted.convert(project, facts), services)
    if has_custom_names and not facts.claims:
        converted_volumes.mark_unverified_claims(conversion, project)
    if explain:
        show_list(options, VERDICTS, conversion.verdicts)
        return converted.require_accepted(conversion)
    converted.require_accepted(conversion)
    converted.tell_differences(conversion)
    for step in list_first_steps(conversion):
        click.echo(f"first: {step}", err=True)
    if options.output != "json":
        return echo_lines(converted.write_manifests(conversion.manifests.values()))
    for manifest in conversion.manifests.values():
        show_plain(options, manifest)


@click.command("config", cls=ProjectCommand)
@click.option("--services", "part", flag_value="services", help="Only the names of the services.")
@click.option("--volumes", "part", flag_value="volumes", help="Only the names of the volumes.")
@click.option("--quiet", "-q", is_flag=True, help="Only say whether the files can be read.")
@click.pass_context
@no_names
def config(ctx: click.Context, part: str | None, quiet: bool) -> None:
    """Print the files as one, with variables filled in and short forms written long."""
    import json
    from dataclasses import replace

    from cloudless.cli.output.formats import show_plain

    options, project = ctx.ensure_object(Options), chosen().load()
    for warning in project.warnings:
        click.echo(f"warning: {warning}", err=True)
    if part:
        for name in project.document.get(part, ()):
            click.echo(name)
    elif not quiet:
        # A `$` is doubled, so that what is printed means the same when it is read again.
        document = json.loads(json.dumps(project.document).replace("$", "$$"))
        show_plain(options if options.output == "json" else replace(options, output="yaml"), document)
