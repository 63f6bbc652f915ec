"""The record of the moves that an operator has forced, although hosts could not follow them (ADR 0062). Pure."""

import json
from collections.abc import Collection, Iterable, Mapping

from ovenbird.model.records.marks import FORCED_MOVES_MARK
from ovenbird.model.untrusted_json import read_object


def read_overrides(marks: Mapping[str, str]) -> dict[str, int]:
    """Return the nb_cfg at which a move of each gateway port was forced."""
    stored = read_object(marks.get(FORCED_MOVES_MARK, ""))
    return {port: nb_cfg for port, nb_cfg in stored.items() if isinstance(nb_cfg, int)}


def with_overrides(marks: Mapping[str, str], ports: Iterable[str], nb_cfg: int, confirmed: Collection[int]) -> str:
    """Return the mark with these ports, and without the entries that no longer apply to any host."""
    kept = {port: at for port, at in read_overrides(marks).items() if min(confirmed, default=0) <= at <= nb_cfg}
    return json.dumps(kept | dict.fromkeys(ports, nb_cfg), sort_keys=True)
