"""The command listings of `ovenbird lab` and `ovenbird drill`."""

import click
import pytest
from click.testing import CliRunner

from ovenbird_lab.cli.drill import drill
from ovenbird_lab.cli.lab import lab
from ovenbird_lab.cli.lab_fault import fault


def listing(group: click.Group) -> dict[str, str]:
    """Return the summaries that `--help` shows on an 80-column terminal, by command name."""
    output = CliRunner().invoke(group, ["--help"], terminal_width=78).output
    lines = output.partition("Commands:\n")[2].partition("\n\n")[0].splitlines()
    return dict(line.split(maxsplit=1) for line in lines)


@pytest.mark.parametrize("group", [lab, fault, drill], ids=lambda group: group.name)
def test_summaries_are_not_truncated(group: click.Group) -> None:
    visible = {name: command for name, command in group.commands.items() if not command.hidden}
    assert listing(group) == {name: (command.help or "").splitlines()[0] for name, command in visible.items()}
