"""`ovenbird example`: prints the example files that are installed with Ovenbird."""

from __future__ import annotations

from pathlib import Path

import click

from ovenbird.cli.shell.completion import quietly
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.tables import wrapped_table
from ovenbird.model.errors import UserError

PACKAGED = Path(__file__).parents[1] / "examples"
CHECKOUT = Path(__file__).parents[3] / "examples"
"""Location in a source checkout; the wheel contains a copy."""


def examples() -> dict[str, Path]:
    """Return the examples by name."""
    folder = PACKAGED if PACKAGED.is_dir() else CHECKOUT
    return {path.stem: path for path in sorted(folder.glob("*.yaml"))}


@click.command(epilog="Example: ovenbird example quickstart > networks.yaml")
@click.argument("name", required=False, type=WORD, shell_complete=quietly(lambda _ctx, _incomplete: examples()))
def example(name: str | None) -> None:
    """Print an example file, or list the examples."""
    found = examples()
    if name is None:
        click.echo(wrapped_table(["name", "description"], [[each, _summary(path)] for each, path in found.items()]))
        return
    path = found.get(name.removesuffix(".yaml"))
    if path is None:
        raise UserError(
            f'example "{name}" does not exist', code="not_found", hint=f"available examples: {', '.join(found)}"
        )
    click.echo(path.read_text(encoding="utf-8"), nl=False)


def _summary(path: Path) -> str:
    """Return the first sentence of a file's leading comment."""
    comment = []
    for line in path.read_text(encoding="utf-8").splitlines():
        if not line.startswith("#"):
            break
        comment.append(line.lstrip("# "))
    return " ".join(comment).partition(". ")[0].rstrip(".:")
