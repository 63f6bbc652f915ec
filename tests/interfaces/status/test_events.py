"""The event log: the list, the resumable stream, and recorded refusals."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from tests.interfaces.central import Central
from tests.interfaces.command import PROGRAM, ovenbird
from tests.waiting import complete_lines, eventually_sync

from ovenbird.client.client import Client
from ovenbird.client.event_stream import follow

NETWORK = "kind: Network\nname: {}\nspec: {{cidr: 192.168.{}.0/24}}\n"


def declare(api: Client, name: str, number: int) -> None:
    api.post("/v1/apply", {"documents": [{"file": "x", "text": NETWORK.format(name, number)}]})


def texts(api: Client) -> list[str]:
    return [each["text"] for each in api.get("/v1/events")["events"]]


@pytest.fixture
def following(tier: Central, tmp_path: Path) -> Iterator[Path]:
    """Run `ovenbird events --follow` during the test, and yield its output file."""
    output = tmp_path / "output"
    command = [*PROGRAM, "--server", f"unix:{tier.socket()}", "events", "-f", "-o", "json"]
    with output.open("wb") as out, subprocess.Popen(command, stdout=out, stderr=subprocess.DEVNULL) as process:
        yield output
        process.terminate()


def lines(output: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in complete_lines(output)]


def test_follow_streams_events_and_resumes_after_an_api_restart(
    tier: Central, api: Client, following: Path, caplog: pytest.LogCaptureFixture
) -> None:
    declare(api, "one", 1)
    eventually_sync(lambda: "created Network/one" in [each["text"] for each in lines(following)], within_s=10)
    tier.stop_api()
    assert "graceful shutdown" not in caplog.text, "a stopping agent must not wait for stream clients"
    tier.start_api()
    eventually_sync(lambda: api.get("/v1/status", timeout_s=5)["controller"]["leader"], within_s=20)
    declare(api, "two", 2)
    eventually_sync(lambda: "created Network/two" in [each["text"] for each in lines(following)], within_s=20)
    ids = [each["id"] for each in lines(following)]
    assert len(ids) == len(set(ids)), "events from before the restart must not be repeated"


def test_stream_resumes_after_the_last_event_read(api: Client) -> None:
    declare(api, "three", 3)
    # The controller records its own events at any time, such as its restart by an earlier test.
    three = next(each for each in api.get("/v1/events")["events"] if each["kind"] == "change")
    declare(api, "four", 4)
    stream = follow(api, since_ms=three["at_ms"], known=[three["id"]], lost=pytest.fail)
    assert next(each for each in stream if each["kind"] == "change")["text"] == "created Network/four"


def test_refusal_is_recorded_once_with_its_user(tier: Central, api: Client) -> None:
    declare(api, "blue", 5)
    router = "kind: Router\nname: r9\nspec: {}\n---\n" + NETWORK.format("red", 6).replace("}", ", router: r9}")
    assert ovenbird("apply", "-f", "-", given=router, server=tier.socket()).status == 0
    for more in (["--dry-run"], [], []):
        assert ovenbird("delete", "router/r9", *more, server=tier.socket()).status == 3
    refused = eventually_sync(lambda: [each for each in texts(api) if "refused: Router/r9" in each], within_s=10)
    assert len(refused) == 1, refused
    assert "root@" in ovenbird("events", "--last", "5", server=tier.socket()).out
