"""Reads the manifests given with `-f` from files, directories and stdin. Parsing is left to the API."""

import sys
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, BinaryIO

import click

from ovenbird.cli.shell.options import UNSET
from ovenbird.cli.shell.output import say
from ovenbird.model.errors import Problem, UserError
from ovenbird.model.input.text import decoded
from ovenbird.model.limits import MAX_MANIFEST_BYTES, too_large_manifests

SUFFIXES = (".yaml", ".yml", ".json")


class FilesCommand(click.Command):
    """A command whose `-f` takes all arguments up to the next option, so that `-f *.yaml` works."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Insert `-f` before each additional file."""
        spread: list[str] = []
        is_file = takes_value = False
        for at, word in enumerate(args):
            if word == "--":
                spread += args[at:]
                break
            is_option = word.startswith("-") and word != "-"
            if is_option:
                is_file = word.startswith(("-f", "--file"))
                takes_value = word in ("-f", "--file")
            elif is_file and not takes_value:
                spread.append("-f")
            else:
                takes_value = False
            spread.append(word)
        return super().parse_args(ctx, spread)


def files_option[F: Callable[..., Any]](*, required: bool) -> Callable[[F], F]:
    """Add the option `-f FILE|-|DIR`, passed as `files`. The command must be a `FilesCommand`."""
    return click.option(
        "-f",
        "--file",
        "files",
        multiple=True,
        required=required,
        metavar="FILE|-|DIR...",
        help="Manifest files, directories of *.yaml, *.yml and *.json files, or - for stdin. Repeatable.",
        type=click.Path(),
    )


def documents(files: Sequence[str]) -> list[dict[str, str]]:
    """Return `[{"file": name, "text": text}]`. Raises a UserError that lists every unreadable file."""
    found: list[dict[str, str]] = []
    problems: list[Problem] = []
    remaining = MAX_MANIFEST_BYTES
    for file in dict.fromkeys(files):
        shown = click.format_filename(file)
        try:
            for name, data in _read(file, remaining):
                remaining -= len(data)
                found.append({"file": name, "text": decoded(data, name)})
        except OSError as error:
            problems.append(Problem(message=f"{shown}: {error.strerror or error}"))
        except UserError as error:
            place = f"{shown}: " if shown else ""
            problems += error.problems or [Problem(message=f"{place}{error.message}", hint=error.hint)]
    if problems:
        raise UserError("cannot read the manifests; nothing was changed", code="unreadable", problems=problems)
    return found


def _read(file: str, remaining: int) -> Iterator[tuple[str, bytes]]:
    """Yield the name and content of each file that an argument refers to, up to a total size in bytes."""
    if not file.strip():
        raise UserError(f"invalid file name for -f: {UNSET}")
    if file == "-":
        yield "<stdin>", _read_limited(sys.stdin.buffer, remaining)
        return
    path = Path(file)
    inside = _manifests_in(path) if path.is_dir() else [path]
    for entry in inside:
        with entry.open("rb") as opened:
            data = _read_limited(opened, remaining)
        remaining -= len(data)
        yield click.format_filename(entry), data


def _read_limited(source: BinaryIO, remaining: int) -> bytes:
    data = source.read(remaining + 1)
    if len(data) > remaining:
        raise too_large_manifests()
    return data


def _manifests_in(directory: Path) -> list[Path]:
    """Return the manifests in a directory. Subdirectories are skipped with a notice."""
    entries = sorted(directory.iterdir())
    inside = [each for each in entries if _is_manifest(each)]
    if not inside:
        raise UserError(f"no {', '.join(f'*{suffix}' for suffix in SUFFIXES)} in this directory")
    skipped = [each.name for each in entries if each.is_dir() and any(map(_is_manifest, _listed(each)))]
    if skipped:
        say(f"skipped subdirectories of {directory}: {', '.join(skipped)}; pass them with -f to include them")
    return inside


def _is_manifest(path: Path) -> bool:
    # macOS stores extended attributes in a file ._NAME next to each file that it copies.
    return path.suffix.lower() in SUFFIXES and not path.name.startswith("._") and path.is_file()


def _listed(directory: Path) -> list[Path]:
    try:
        return list(directory.iterdir())
    except OSError:
        return []
