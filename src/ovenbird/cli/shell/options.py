"""Options and parameter types that many commands share."""

from typing import Any

import click
from click.core import ParameterSource

UNSET = "it is empty; is a shell variable unset?"


class Word(click.ParamType):  # type: ignore[type-arg]  # generic only in newer versions of click
    """A name, path or address on the command line.

    An unset shell variable expands to an empty argument, which a command would take to mean "all" or "the
    default".
    """

    name = "text"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Return the value. A default may be empty, but a command-line argument may not."""
        text = str(value)
        is_explicit = (
            ctx is None or param is None or ctx.get_parameter_source(param.name or "") is ParameterSource.COMMANDLINE
        )
        if not text.strip() and is_explicit:
            self.fail(UNSET, param, ctx)
        if not text.isascii() and any("\ud800" <= character <= "\udfff" for character in text):
            self.fail(f"{click.format_filename(text)} is not UTF-8", param, ctx)
        return text


WORD = Word()

force_option = click.option("--force", is_flag=True, help="Proceed even if running workloads would be disconnected.")
apply_force_option = click.option(
    "--force",
    is_flag=True,
    help="Proceed even if running workloads would be disconnected or an uplink does not exist yet.",
)
set_option = click.option("--set", "set_", type=WORD, metavar="NAME", help="The set that owns the objects.")
take_over_option = click.option("--take-over", is_flag=True, help="Proceed even if another set owns an object.")


def given(**keys: Any) -> dict[str, Any]:
    """Return the optional keys of a request that have a value. An older host refuses keys that it does not know."""
    return {key: value for key, value in keys.items() if value is not None and value is not False}
