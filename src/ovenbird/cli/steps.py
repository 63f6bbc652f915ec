"""Drives multi-step cluster operations: the API performs one step per request, and this module repeats the request."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any

from ovenbird.cli.output import say
from ovenbird.client.client import Client
from ovenbird.model.errors import Timeout, Unavailable

STEP_TIMEOUT_S = 200.0
"""Time limit for one step, in which gigabyte-sized databases may have to rejoin."""
RESUME_S = 60.0
"""An interrupted command may have left the databases in the middle of a step, such as Pacemaker starting."""
POLL_S = 1.0


def take_steps(client: Client, path: str, body: Mapping[str, Any]) -> dict[str, Any]:
    """Request steps until the operation ends, or once for a dry run. Print each step and return them all."""
    done, last_s = list[str](), time.monotonic()
    while True:
        try:
            step = client.post(path, body, timeout_s=STEP_TIMEOUT_S)
        except (Unavailable, Timeout) as error:  # the agents restart after each step
            may_be_mid_step = error.code == "store_unavailable" and not body["dry_run"]
            if time.monotonic() - last_s >= (STEP_TIMEOUT_S if done else RESUME_S if may_be_mid_step else 0):
                raise
            if not done:
                say(f"waiting: {error.message}")
            time.sleep(POLL_S)
            continue
        if step["text"] not in done:
            last_s = time.monotonic()
            done.append(step["text"])
            say(step["text"])
        if step["is_over"] or body["dry_run"]:
            return {"steps": done, "is_over": step["is_over"]}
        if time.monotonic() - last_s > STEP_TIMEOUT_S:
            hint = "the cluster keeps working; see `ovenbird status`, then run the command again to resume"
            raise Timeout(f"no progress for {STEP_TIMEOUT_S:g} s: {step['text']}", hint=hint)
        time.sleep(POLL_S if step["waits"] else 0)
