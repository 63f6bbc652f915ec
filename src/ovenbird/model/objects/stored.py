"""Reads a stored spec, which may be from any earlier version: in the database, its history or a backup."""

import json

from ovenbird.model.objects.kinds import KINDS
from ovenbird.model.objects.spec import Spec


def stored_spec(kind: str, text: str) -> Spec:
    """Parse a spec without the values that no longer exist. Raises `ValueError`, or `KeyError` for an unknown kind."""
    if kind == "Router" and '"controller"' in text:
        match spec := json.loads(text):
            case {"gateways": {"failover": "controller"}}:
                del spec["gateways"]["failover"]
                text = json.dumps(spec)
    return KINDS[kind].model_validate_json(text)
