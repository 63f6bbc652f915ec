"""The option `--force` of commands that are refused when they would cut off running workloads."""

from __future__ import annotations

import click

force_option = click.option("--force", is_flag=True, help="Also if that cuts off running workloads.")
apply_force_option = click.option(
    "--force", is_flag=True, help="Also if that cuts off running workloads, or an uplink does not exist yet."
)
