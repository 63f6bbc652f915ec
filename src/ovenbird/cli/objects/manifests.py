"""Reads the manifests given with `-f` from files, directories and stdin. Parsing is left to the API."""

import sys
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO

import click

from ovenbird.cli.shell.options import UNSET
from ovenbird.cli.shell.output import say
from ovenbird.model.errors import Problem, UserError
from ovenbird.model.input.text import decoded
from ovenbird.model.limits import MAX_MANIFEST_BYTES, too_large_manifests

SUFFIXES = (".yaml", ".yml", ".json")
_RECURSIVE = "-R reads subdirectories"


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
    """Add the options `-f FILE|-|DIR` and `-R`, passed as `files` and `recursive`. It needs a `FilesCommand`."""
    recursive = click.option("-R", "--recursive", is_flag=True, help="Also read subdirectories, except hidden ones.")
    files = click.option(
        "-f",
        "--file",
        "files",
        multiple=True,
        required=required,
        metavar="FILE|-|DIR...",
        help="Manifest files, directories of *.yaml, *.yml and *.json files, or - for stdin. Repeatable.",
        type=click.Path(),
    )
    return lambda command: files(recursive(command))


def documents(files: Sequence[str], *, recursive: bool = False, needs_all: bool = False) -> list[dict[str, str]]:
    """Return `[{"file": name, "text": text}]`. Raises a UserError that lists every unreadable file.

    With `needs_all`, anything that suggests missing manifests is an error.
    """
    listed = partial(_all_manifests_in if recursive else _manifests_in, needs_all=needs_all)
    found: list[dict[str, str]] = []
    problems: list[Problem] = []
    remaining = MAX_MANIFEST_BYTES
    for file in dict.fromkeys(files):
        shown = click.format_filename(file)
        try:
            for name, data in _read(file, remaining, listed):
                remaining -= len(data)
                found.append({"file": name, "text": decoded(data, name)})
        except OSError as error:
            problems.append(
                Problem(message=f"{click.format_filename(error.filename or shown)}: {error.strerror or error}")
            )
        except UserError as error:
            place = f"{shown}: " if shown else ""
            problems += error.problems or [Problem(message=f"{place}{error.message}", hint=error.hint)]
    if problems:
        raise UserError("cannot read the manifests; nothing was changed", code="unreadable", problems=problems)
    return found


def _read(file: str, remaining: int, listed: Callable[[Path], list[Path]]) -> Iterator[tuple[str, bytes]]:
    """Yield the name and content of each file that an argument refers to, up to a total size in bytes."""
    if not file.strip():
        raise UserError(f"invalid file name for -f: {UNSET}")
    if file == "-":
        yield "<stdin>", _read_limited(sys.stdin.buffer, remaining)
        return
    path = Path(file)
    if not (inside := listed(path) if path.is_dir() else [path]):
        raise UserError(f"no {', '.join(f'*{suffix}' for suffix in SUFFIXES)} in this directory", hint=_RECURSIVE)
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


def _manifests_in(directory: Path, *, needs_all: bool) -> list[Path]:
    """Return the manifests in a directory. Subdirectories are skipped with a notice."""
    entries = sorted(directory.iterdir())
    inside = [each for each in entries if _must_be_read(each, needs_all=needs_all)]
    if inside and (skipped := ", ".join(each.name for each in entries if _may_have_manifests(each, deep=needs_all))):
        if needs_all:
            raise UserError(f"the objects in its subdirectories would be pruned: {skipped}", hint=_RECURSIVE)
        say(f"skipped subdirectories of {directory}: {skipped}; {_RECURSIVE}")
    return inside


def _all_manifests_in(directory: Path, *, needs_all: bool = False) -> list[Path]:
    """Return the manifests below a directory. Unlike `Path.rglob`, it fails if a subdirectory is unreadable."""
    found: list[Path] = []
    for each in sorted(directory.iterdir()):
        if _is_visible_directory(each):
            if needs_all and not any(each.iterdir()):  # such as a git submodule that was not fetched
                raise UserError(f"{each} is empty, so objects may be missing", hint="fill it or remove it")
            found += _all_manifests_in(each, needs_all=needs_all)
        elif _must_be_read(each, needs_all=needs_all):
            found.append(each)
    return found


def _must_be_read(path: Path, *, needs_all: bool) -> bool:
    # A broken link may have led to a directory with manifests. Reading it fails, so nothing is pruned.
    return _is_manifest(path) or (needs_all and not (path.name.startswith(".") or path.exists()))


def _is_visible_directory(path: Path) -> bool:
    return not path.name.startswith(".") and path.is_dir()


def _may_have_manifests(path: Path, *, deep: bool) -> bool:
    if not _is_visible_directory(path):
        return False
    try:
        return bool(_all_manifests_in(path)) if deep else any(map(_is_manifest, path.iterdir()))
    except OSError:
        return deep


def _is_manifest(path: Path) -> bool:
    """Whether a file is meant as a manifest. A broken link is, so that it fails instead of being left out."""
    # macOS stores extended attributes in ._NAME, and Emacs locks a file with the link .#NAME.
    is_named = path.suffix.lower() in SUFFIXES and not path.name.startswith(("._", ".#"))
    return is_named and (path.is_file() or not path.exists())
