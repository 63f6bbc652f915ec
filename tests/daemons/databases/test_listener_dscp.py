"""`listener_dscp` predicts the DSCP that the installed ovsdb-server sets on a listener from its command line."""

import re
import subprocess
from pathlib import Path

import pytest
from tests.waiting import eventually_sync

from ovenbird.central.databases.listening import SCHEMA
from ovenbird.plan.capabilities import listener_dscp

pytestmark = pytest.mark.daemons


def output(*words: str | Path) -> str:
    return subprocess.run(words, capture_output=True, text=True, check=True, timeout=30).stdout


def test_predicted_dscp_matches_the_listening_socket(tmp_path: Path) -> None:
    version = re.search(r"\d+(\.\d+)+", output("ovsdb-server", "--version"))
    assert version is not None
    database = tmp_path / "db"
    output("ovsdb-tool", "create", database, SCHEMA)
    command = ["ovsdb-server", str(database), "--remote=ptcp:0:127.0.0.1", f"--unixctl={tmp_path / 'ctl'}"]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as server:

        def type_of_service() -> list[str]:
            sockets = output("ss", "--listening", "--tcp", "--numeric", "--processes", "--tos")
            return re.findall(rf"pid={server.pid},.*?\stos:(\w+)", sockets)

        try:
            (tos,) = eventually_sync(type_of_service, within_s=10)
        finally:
            server.kill()
    assert int(tos, 16) >> 2 == listener_dscp(version[0])
