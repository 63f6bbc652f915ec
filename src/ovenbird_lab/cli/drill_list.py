"""`ovenbird drill list|describe`: show the drill catalogue. Neither command needs a lab or a cluster."""

from typing import Any

import click

from ovenbird.cli.shell.completion import complete_drills
from ovenbird.cli.shell.options import WORD
from ovenbird.cli.shell.output import emit, output_option, wrapped_table
lazy from ovenbird_lab.drill.catalogue.all import DRILLS, select_drills
lazy from ovenbird_lab.drill.report.drill_description import drill_to_json, drill_to_text
lazy from ovenbird_lab.drill.run.fault import UNAVAILABLE


@click.command("list", epilog="Example: ovenbird drill list -o json")
@output_option
def list_(output: str) -> None:
    """List the drills and the unsupported faults."""
    data = {"drills": [drill_to_json(one) for one in DRILLS], "unavailable_faults": dict(UNAVAILABLE)}
    emit(data, output, lambda: _render_list(data))


@click.command(epilog="Example: ovenbird drill describe gateway-crash")
@click.argument("names", metavar="NAME...", nargs=-1, required=True, type=WORD, shell_complete=complete_drills)
@output_option
def describe(names: tuple[str, ...], output: str) -> None:
    """Show a drill's requirements, load, faults and limits."""
    drills = select_drills(names)
    data = {"drills": [drill_to_json(one) for one in drills]}
    emit(data, output, lambda: "\n\n".join(drill_to_text(one) for one in drills))


def _render_list(data: dict[str, Any]) -> str:
    rows = [
        [one["name"], "yes" if one["safe_live"] else "no", "yes" if one["baseline"] else "no", one["what"]]
        for one in data["drills"]
    ]
    lines = [wrapped_table(["name", "safe live", "baseline", "description"], rows)]
    lines += [
        f"  {one['name']} is expected to fail: {one['expected_failure']}"
        for one in data["drills"]
        if one["expected_failure"]
    ]
    lines += ["", "Faults that cannot be injected:"]
    lines += [f"  {kind}: {reason}" for kind, reason in data["unavailable_faults"].items()]
    return "\n".join(lines)
