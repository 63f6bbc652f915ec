"""What `test_adoption.py` shares with other tests."""

import asyncio
import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
from tests.waiting import eventually_sync, is_listening

from ovenbird.host.adoption import existing_ovn
from ovenbird.host.openflow.connection import ANY_OPENFLOW
from ovenbird.host.switch import daemons
from ovenbird.model.layout import Layout

ROOT = ("Open_vSwitch", ".")
STATE = {"cur_cfg", "next_cfg", "bridges", "ports", "statistics", "status", "link_resets"}
"""Columns that are not settings, or that only list rows."""


class Switch:
    """Open vSwitch in a directory."""

    def __init__(self, layout: Layout, vswitchd: subprocess.Popen[bytes]) -> None:
        self.layout = layout
        self.vswitchd = vswitchd

    def vsctl(self, *commands: tuple[str, ...]) -> None:
        words = (word for command in commands for word in ("--", *command))
        output_of("ovs-vsctl", "--timeout=20", f"--db={self.layout.ovs_socket}", *words)

    def socket(self, bridge: str) -> str:
        return f"unix:{self.layout.ovs_run / bridge}.mgmt"

    def configure(self, commands: list[tuple[str, ...]]) -> None:
        """Replace the whole configuration."""
        self.vsctl(("clear", *ROOT, "bridges", "external_ids", "other_config", "ssl", "manager_options"))
        self.vsctl(*commands)
        # ovs-vswitchd writes the status columns after it has confirmed the configuration.
        for bridge in output_of("ovs-vsctl", f"--db={self.layout.ovs_socket}", "list-br").split():
            self.vsctl(("wait-until", "Bridge", bridge, 'datapath_version!=""'))
        for _, _, bridge, _ in (each for each in commands if each[-1] == "fail_mode=secure"):
            flow = "cookie=5,reset_counts,priority=7,actions=NORMAL"  # OpenFlow 1.0 implies that flag
            output_of("ovs-ofctl", ANY_OPENFLOW, "add-flow", self.socket(bridge), flow)

    def dump(self) -> dict[str, Any]:
        """Return every setting under the name that the preview has for it, read without the product's code."""
        found: dict[str, Any] = {}
        for table in map(
            json.loads, output_of("ovsdb-client", "-f", "json", "dump", self.layout.ovs_socket).splitlines()
        ):
            kind = table["caption"].split()[0]
            for row in (dict(zip(table["headings"], cells, strict=True)) for cells in table["data"]):
                prefix = " ".join(filter(None, (kind, row.get("name") or row.get("target"))))
                if kind == "SSL":  # its UUID may change
                    found["Open_vSwitch ssl"] = row | {"_uuid": None}
                    continue
                for column in row.keys() - STATE - {"ssl"}:
                    is_map = isinstance(row[column], list) and row[column][0] == "map"
                    pairs = (
                        {f"{column}:{key}": value for key, value in row[column][1]} if is_map else {column: row[column]}
                    )
                    found |= {f"{prefix} {name}": value for name, value in pairs.items()}
        return found

    def flows(self, bridge: str) -> str:
        return output_of("ovs-ofctl", ANY_OPENFLOW, "--no-stats", "dump-flows", self.socket(bridge))


def output_of(*words: str) -> str:
    done = subprocess.run(words, capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def switch(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Switch]:
    layout = Layout(tmp_path_factory.mktemp("a"))
    layout.ovs_run.mkdir(parents=True)
    asyncio.run(daemons.ensure_conf_db(layout))
    database = daemons.ovs_database(layout)
    dummy = ("ovs-vswitchd", "--enable-dummy=override", "--disable-system", "--disable-system-route", layout.ovs_socket)
    with ExitStack() as stack, pytest.MonkeyPatch.context() as patch:
        patch.setattr(existing_ovn, "_SYSTEMD", layout.root / "none")  # this machine's units are not the host's
        for argv in (database.argv, dummy):
            process = stack.enter_context(subprocess.Popen((*argv, "-voff"), env={**os.environ, **database.env}))
            stack.callback(process.kill)
            eventually_sync(lambda: is_listening(layout.ovs_run / "db.sock"), within_s=10)
        yield Switch(layout, process)
