"""The `completion` command, which prints a shell completion script."""

from __future__ import annotations

import click

from cloudless.cli.output.terminal import echo_lines

_SETUP_EXAMPLES = {
    "bash": "source <(cloudless completion bash)      # in ~/.bashrc",
    "zsh": "source <(cloudless completion zsh)       # in ~/.zshrc",
    "fish": "cloudless completion fish | source       # in ~/.config/fish/config.fish",
}


@click.command(epilog="\b\n" + "\n".join(_SETUP_EXAMPLES.values()))
@click.argument("shell", type=click.Choice(list(_SETUP_EXAMPLES)))
@click.pass_context
def completion(ctx: click.Context, shell: str) -> None:
    """Print the completion script for SHELL."""
    from click.shell_completion import get_completion_class

    program = ctx.find_root().command
    completer = get_completion_class(shell)
    assert completer is not None
    script = completer(program, {}, "cloudless", "_CLOUDLESS_COMPLETE")
    echo_lines(script.source_template % script.source_vars())
