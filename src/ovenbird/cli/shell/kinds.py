"""Parses kinds and object names on the command line: any case, plurals, short forms, and `port/web`.

This module does not import the model, so that it loads quickly.
"""

from collections.abc import Callable, Sequence
from typing import Any
lazy import difflib

import click

from ovenbird.cli.shell.completion import names_of, quietly
from ovenbird.cli.shell.options import UNSET, WORD
from ovenbird.model.errors import UserError

ALIASES: dict[str, tuple[str, ...]] = {
    "ExternalNetwork": ("extnet", "external"),
    "SecurityGroup": ("sg",),
    "Network": ("net",),
    "Router": (),
    "Port": (),
    "FloatingIP": ("fip",),
    "LoadBalancer": ("lb",),
    "Host": (),
    "Cluster": (),
}
"""Kind -> short forms. A test keeps the kinds equal to those of the model."""


def _spellings() -> dict[str, str]:
    words: dict[str, str] = {}
    for kind, short_forms in ALIASES.items():
        for word in (kind.lower(), *short_forms):
            words[word] = words[f"{word}s"] = kind
    return words


SPELLINGS = _spellings()
"""Every accepted spelling (lower case) -> kind."""


def kind_of(text: str) -> str:
    """Return the kind for a spelling. Raises UserError with a suggestion."""
    if kind := SPELLINGS.get(text.lower()):
        return kind

    near = difflib.get_close_matches(text.lower(), SPELLINGS, n=1)
    hint = f'did you mean "{near[0]}"?' if near else f"valid kinds: {', '.join(ALIASES)}"
    raise UserError(f'unknown kind "{text}"', code="unknown_kind", hint=hint)


def objects_argument[F: Callable[..., Any]](*, required: bool) -> Callable[[F], F]:
    """Add the arguments `KIND NAME...` or `KIND/NAME...`, passed as `words`, with shell completion."""
    return click.argument(
        "words", metavar="KIND [NAME]..." if required else "[KIND [NAME]...]", nargs=-1, required=required, type=WORD,
        shell_complete=quietly(_complete_objects),
    )  # fmt: skip


def named(words: Sequence[str]) -> tuple[str, list[tuple[str, str]]]:
    """Return the leading kind, if any, and the objects named by `port a b` or `port/a net/b`.

    Raises UserError if a name is invalid or has no kind.
    """
    first, *others = words or ("",)
    kind = "" if "/" in first or not first else kind_of(first)
    names = others if kind else words
    return kind, list(dict.fromkeys(_named(kind, word) for word in names))


def _named(kind: str, word: str) -> tuple[str, str]:
    before, slash, name = word.partition("/")
    if not slash:
        if not kind:
            raise UserError(f'"{word}" has no kind', hint=f"write it as KIND/{word}")
        return kind, word
    own = kind_of(before)
    if kind and own != kind:
        raise UserError(f'"{word}" is not of kind {kind}', hint="give a single kind, or write each object as KIND/NAME")
    if not name or "/" in name:
        raise UserError(
            f'"{word}" is not a valid {own} name', hint=UNSET if not name else "a name cannot contain a slash"
        )
    return own, name


def port_name(_ctx: click.Context, _param: click.Parameter, value: Any) -> Any:
    """Accept port names also in the form that commands print: Port/web."""
    if isinstance(value, tuple):
        return tuple(dict.fromkeys(_named("Port", each)[1] for each in value))
    return _named("Port", value)[1]


def _complete_objects(ctx: click.Context, incomplete: str) -> list[str]:
    """Offer kinds first, then the names of that kind. Also completes the form `port/NAME`."""
    words = ctx.params.get("words") or ()
    before, slash, _ = incomplete.partition("/")
    if slash:
        return [f"{before}/{name}" for name in names_of(ctx, kind_of(before))]
    if words:
        return names_of(ctx, kind_of(words[0])) if "/" not in words[0] else []
    return [kind.lower() for kind in ALIASES]
