"""The option `--force` for commands that refuse to disconnect running workloads."""

from __future__ import annotations

import click

force_option = click.option("--force", is_flag=True, help="Proceed even if running workloads would be disconnected.")
apply_force_option = click.option(
    "--force",
    is_flag=True,
    help="Proceed even if running workloads would be disconnected or an uplink does not exist yet.",
)
