"""Great changes of the whole cluster: the API takes them in steps, and this asks for one after the other."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any

from ovenbird.cli.output import say
from ovenbird.client.client import Client
from ovenbird.model.errors import Timeout, Unavailable

STEP_TIMEOUT_S = 200.0
"""Of one step: databases of a gigabyte join again."""
RESUME_S = 60.0
"""A command that was interrupted may have left the databases amid a step: Pacemaker starts, for example."""
POLL_S = 1.0


def take_steps(client: Client, path: str, body: Mapping[str, Any]) -> dict[str, Any]:
    """Ask for steps until it is over, or only once for a dry run; say each, and return all."""
    done, last_s = list[str](), time.monotonic()
    while True:
        try:
            told = client.post(path, body, timeout_s=STEP_TIMEOUT_S)
        except (Unavailable, Timeout) as error:  # APIs begin anew after each step
            may_be_amid = error.code == "store_unavailable" and not body["dry_run"]
            if time.monotonic() - last_s >= (STEP_TIMEOUT_S if done else RESUME_S if may_be_amid else 0):
                raise
            if not done:
                say(f"waiting: {error.message}")
            time.sleep(POLL_S)
            continue
        if told["text"] not in done:
            last_s = time.monotonic()
            done.append(told["text"])
            say(told["text"])
        if told["is_over"] or body["dry_run"]:
            return {"steps": done, "is_over": told["is_over"]}
        if time.monotonic() - last_s > STEP_TIMEOUT_S:
            hint = "`ovenbird status` says more; everything works meanwhile, and the same command goes on from here"
            raise Timeout(f"no step for {STEP_TIMEOUT_S:g} s: {told['text']}", hint=hint)
        time.sleep(POLL_S if told["waits"] else 0)
