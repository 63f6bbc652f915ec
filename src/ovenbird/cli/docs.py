"""`ovenbird docs`: the documentation, which comes with every installation."""

from __future__ import annotations

import re
from pathlib import Path

import click

from ovenbird.cli.tables import wrapped_table
from ovenbird.cli.words import WORD
from ovenbird.model.errors import UserError

PACKAGED = Path(__file__).parents[1] / "docs"
CHECKOUT = Path(__file__).parents[3] / "docs"
_HEADING_OR_CODE = re.compile(r"^```(?s:.*?)^```|^(#+) (.+)$", re.MULTILINE)


def pages() -> dict[str, Path]:
    """Return the pages by name."""
    folder = PACKAGED if PACKAGED.is_dir() else CHECKOUT
    found = [*sorted(folder.glob("*.md")), *sorted(folder.glob("*/*.md"))]
    return {str(path.relative_to(folder).with_suffix("")): path for path in found}


def sections(text: str) -> dict[str, str]:
    """Return a page's sections, each with its subsections, by the anchors that links use."""
    headings = [found for found in _HEADING_OR_CODE.finditer(text) if found[1]]
    by_anchor: dict[str, str] = {}
    for index, heading in enumerate(headings):
        end = next((later.start() for later in headings[index + 1 :] if len(later[1]) <= len(heading[1])), None)
        by_anchor.setdefault(re.sub(r"[^\w -]", "", heading[2].lower()).replace(" ", "-"), text[heading.start() : end])
    return by_anchor


def read(reference: str) -> str:
    """Return a page or a section: `recover`, `recover#backups` or `docs/recover.md#backups`."""
    name, _, anchor = reference.removeprefix("docs/").partition("#")
    name, known = name.removesuffix(".md"), pages()
    if name not in known:
        raise UserError(f'there is no page "{name}"', code="not_found", hint="`ovenbird docs` lists the pages")
    text = known[name].read_text(encoding="utf-8")
    found = {"": text} | sections(text)
    if anchor not in found:
        hint = f"it has: {', '.join(filter(None, found))}"
        raise UserError(f'the page "{name}" has no section "{anchor}"', code="not_found", hint=hint)
    return found[anchor]


def _complete(_ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[str]:
    return [name for name in pages() if name.startswith(incomplete)]


@click.command(epilog="Example: ovenbird docs recover#backups")
@click.argument("page", required=False, type=WORD, shell_complete=_complete)
def docs(page: str | None) -> None:
    """Print a page of the documentation; without PAGE, list them.

    PAGE#SECTION prints one section. A link in an alert or in another page works too: docs/recover.md#backups.
    """
    if page is not None:
        click.echo(read(page).rstrip("\n"))
        return
    titles = {name: path.read_text(encoding="utf-8").partition("\n")[0].lstrip("# ") for name, path in pages().items()}
    click.echo(wrapped_table(["page", "title"], [[name, title] for name, title in titles.items()]))
