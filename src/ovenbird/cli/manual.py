"""`ovenbird docs` and `ovenbird example`: print the manual and the example files of this installation."""

import difflib
import re
from pathlib import Path

import click

from ovenbird.cli.shell.completion import quietly
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import wrapped_table
from ovenbird.model.errors import UserError

PACKAGED_DOCS = Path(__file__).parents[1] / "docs"
CHECKOUT_DOCS = Path(__file__).parents[3] / "docs"
_HEADING_OR_CODE = re.compile(r"^```(?s:.*?)^```|^(#+) (.+)$", re.MULTILINE)


def pages() -> dict[str, Path]:
    """Return the pages by their path below docs/, without the suffix."""
    folder = PACKAGED_DOCS if PACKAGED_DOCS.is_dir() else CHECKOUT_DOCS
    found = [*sorted(folder.glob("*.md")), *sorted(folder.glob("*/*.md"))]
    return {str(path.relative_to(folder).with_suffix("")): path for path in found}


def _pages_by_any_name() -> dict[str, Path]:
    """Return the pages by their path, and also by their file name alone."""
    by_path = pages()
    return {path.stem: path for path in by_path.values()} | by_path


def sections(text: str) -> dict[str, str]:
    """Return a page's sections, each with its subsections, by anchor."""
    headings = [found for found in _HEADING_OR_CODE.finditer(text) if found[1]]
    by_anchor: dict[str, str] = {}
    for index, heading in enumerate(headings):
        end = next((later.start() for later in headings[index + 1 :] if len(later[1]) <= len(heading[1])), None)
        by_anchor.setdefault(re.sub(r"[^\w -]", "", heading[2].lower()).replace(" ", "-"), text[heading.start() : end])
    return by_anchor


def read(reference: str) -> str:
    """Return a page or a section: `backup`, `how-to/backup#steps` or `docs/how-to/backup.md#steps`."""
    name, _, anchor = reference.removeprefix("docs/").partition("#")
    name = name.removesuffix(".md")
    known = _pages_by_any_name()
    if name not in known:
        similar = difflib.get_close_matches(name, known, n=1)
        hint = f'did you mean "{similar[0]}"?' if similar else "`ovenbird docs` lists the pages"
        raise UserError(f'there is no page "{name}"', code="not_found", hint=hint)
    text = known[name].read_text()
    found = {"": text} | sections(text)
    if anchor not in found:
        hint = f"its sections are: {', '.join(filter(None, found))}"
        raise UserError(f'the page "{name}" has no section "{anchor}"', code="not_found", hint=hint)
    return found[anchor]


def headings_with(word: str) -> dict[str, str]:
    """Return the headings that contain a word or phrase, by the reference that prints their section."""
    wanted, found = re.compile(rf"(?<!\w){re.escape(word)}", re.IGNORECASE), {}
    for name, path in pages().items():
        if name.startswith("adr/"):
            continue
        for index, (anchor, text) in enumerate(sections(path.read_text()).items()):
            if wanted.search(heading := text.partition("\n")[0].lstrip("# ")):
                found[f"{path.stem}#{anchor}" if index else path.stem] = heading
    return found


def _complete(_ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[str]:
    return sorted(name for name in _pages_by_any_name() if name.startswith(incomplete))


@click.command(epilog="Example: ovenbird docs disaster-recovery")
@click.argument("page", required=False, type=WORD, shell_complete=_complete)
def docs(page: str | None) -> None:
    """Print a page of the manual, or list the pages.

    The directory may be left out of PAGE, and PAGE#SECTION prints one section. A path from an alert also works, for
    example docs/runbooks/OvenbirdNoLeader.md. Any other word lists the sections that have it in their heading.
    """
    if page is not None and page not in _pages_by_any_name() and (found := headings_with(page)):
        click.echo(wrapped_table(["section", "heading"], list(map(list, found.items()))))
        return
    if page is not None:
        click.echo(read(page).rstrip("\n"))
        return
    titles = {name: path.read_text().partition("\n")[0].lstrip("# ") for name, path in pages().items()}
    click.echo(wrapped_table(["page", "title"], [[name, title] for name, title in titles.items()]))


PACKAGED_EXAMPLES = Path(__file__).parents[1] / "examples"
CHECKOUT_EXAMPLES = Path(__file__).parents[3] / "examples"
"""Location in a source checkout; the wheel contains a copy."""


def examples() -> dict[str, Path]:
    """Return the examples by name."""
    folder = PACKAGED_EXAMPLES if PACKAGED_EXAMPLES.is_dir() else CHECKOUT_EXAMPLES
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
    click.echo(path.read_text(), nl=False)


def _summary(path: Path) -> str:
    """Return the first sentence of a file's leading comment."""
    comment = []
    for line in path.read_text().splitlines():
        if not line.startswith("#"):
            break
        comment.append(line.lstrip("# "))
    return " ".join(comment).partition(". ")[0].rstrip(".:")
