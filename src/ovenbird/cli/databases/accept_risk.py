"""The option `--accept-risk` of `ovenbird init` and `ovenbird db convert`."""

from __future__ import annotations

from typing import Any

import click

STORED = "two-actives"
"""The name of the risk in the API and in the cluster configuration. The option accepts it too."""


class _Risk(click.Choice):  # type: ignore[type-arg]  # generic only in newer versions of click
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if value != STORED:
            super().convert(value, param, ctx)
        return STORED


accept_risk_option = click.option(
    "--accept-risk",
    type=_Risk(["split-brain"]),
    help="Allow active-backup on two hosts without a witness or fencing, where a partition can make both active.",
)
