"""Lost changes."""

from __future__ import annotations

from ovenbird.model.records.losses import Loss
from ovenbird.model.replies import Reply


class Losses(Reply):
    """The losses that have not been acknowledged, oldest first."""

    losses: list[Loss]
