"""`ovenbird completion`."""

import click
from click.shell_completion import get_completion_class

lazy from ovenbird.cli.main import cli

SHELLS = ("bash", "zsh", "fish")


@click.command(epilog='Example: add eval "$(ovenbird completion bash)" to ~/.bashrc')
@click.argument("shell", type=click.Choice(SHELLS))
def completion(shell: str) -> None:
    """Print the completion script for bash, zsh or fish."""
    click.echo(script(shell))


def script(shell: str) -> str:
    """Return the completion script of a shell."""
    found = get_completion_class(shell)
    assert found is not None
    source = found(cli, {}, "ovenbird", "_OVENBIRD_COMPLETE").source()
    # click's test for a file in zsh's fpath is true only on the first call, so a second Tab would complete nothing.
    return source.replace("$zsh_eval_context[-1] == loadautofunc", "$funcstack[1] == _ovenbird")
