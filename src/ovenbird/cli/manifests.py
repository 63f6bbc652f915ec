"""Reading the files of `-f`: paths, directories and stdin, as the API takes them. This module must never parse them."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, BinaryIO, TypeVar

import click

from ovenbird.cli.output import say
from ovenbird.cli.words import UNSET
from ovenbird.client.client import MAX_REQUEST_BYTES
from ovenbird.model.decoding import decoded
from ovenbird.model.errors import Problem, UserError

SUFFIXES = (".yaml", ".yml", ".json")
F = TypeVar("F", bound=Callable[..., Any])


class FilesCommand(click.Command):
    """A command whose `-f` takes all words up to the next option: a shell has made several of `-f *.yaml`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Put `-f` before each further file."""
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


def files_option(*, required: bool) -> Callable[[F], F]:
    """Give a verb the option `-f FILE|-|DIR`, passed as `files`; the verb is a `FilesCommand`."""
    return click.option(
        "-f",
        "--file",
        "files",
        multiple=True,
        required=required,
        metavar="FILE|-|DIR...",
        help="Declarations: files, - for stdin, or directories with *.yaml, *.yml, *.json. Repeatable.",
        type=click.Path(),
    )


def documents(files: Sequence[str]) -> list[dict[str, str]]:
    """Return `[{"file": name, "text": text}]`; raises UserError that lists every file which cannot be read."""
    found: list[dict[str, str]] = []
    problems: list[Problem] = []
    room = MAX_REQUEST_BYTES
    for file in dict.fromkeys(files):
        shown = click.format_filename(file)
        try:
            for name, data in _read(file, room):
                room -= len(data)
                found.append({"file": name, "text": decoded(data, name)})
        except OSError as error:
            problems.append(Problem(message=f"{shown}: {error.strerror or error}"))
        except UserError as error:
            place = f"{shown}: " if shown else ""
            problems += error.problems or [Problem(message=f"{place}{error.message}", hint=error.hint)]
    if problems:
        raise UserError("cannot read the declarations; nothing was changed", code="unreadable", problems=problems)
    return found


def _read(file: str, room: int) -> Iterator[tuple[str, bytes]]:
    """Yield the name and the content of each file that is meant, as long as there is room for it."""
    if not file.strip():
        raise UserError(f"-f names no file, {UNSET}")
    if file == "-":
        yield "<stdin>", _read_limited(sys.stdin.buffer, room)
        return
    path = Path(file)
    inside = _manifests_in(path) if path.is_dir() else [path]
    for entry in inside:
        with entry.open("rb") as opened:
            data = _read_limited(opened, room)
        room -= len(data)
        yield click.format_filename(entry), data


def _read_limited(source: BinaryIO, room: int) -> bytes:
    data = source.read(room + 1)
    if len(data) > room:
        limit = f"{MAX_REQUEST_BYTES // 1024 // 1024} MiB"
        raise UserError(f"the declarations are larger than {limit}, the most that one change can be", hint="split them")
    return data


def _manifests_in(directory: Path) -> list[Path]:
    """Return the declarations of a directory; those further down are not read, which is said."""
    entries = sorted(directory.iterdir())
    inside = [each for each in entries if _is_manifest(each)]
    if not inside:
        raise UserError(f"no {', '.join(f'*{suffix}' for suffix in SUFFIXES)} in this directory")
    further = [each.name for each in entries if each.is_dir() and any(map(_is_manifest, _listed(each)))]
    if further:
        say(f"not read: {', '.join(further)} in {directory}; name these directories, too, if they are meant")
    return inside


def _is_manifest(path: Path) -> bool:
    # macOS writes a file ._NAME beside each file that it copies, with attributes of its own.
    return path.suffix.lower() in SUFFIXES and not path.name.startswith("._") and path.is_file()


def _listed(directory: Path) -> list[Path]:
    try:
        return list(directory.iterdir())
    except OSError:
        return []
