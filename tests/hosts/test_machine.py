"""Helpers that enter a test machine's network namespace must never enter that of this host instead."""

from contextlib import suppress
from pathlib import Path

import pytest
from tests.hosts.images import root_with_all
from tests.hosts.machine import BOOT_S, Machine
from tests.hosts.wires import Wires, ip
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]


def test_booting_machine_never_shows_the_network_namespace_of_this_host(disks, wires):
    machine = Machine("h1", 66, root_with_all("bookworm"), disks / "booting", wires)
    seen = set()

    def runs_systemd():
        process = machine.path("").parent
        with suppress(OSError):
            seen.add((process / "ns/net").readlink())
            return (process / "comm").read_text() == "systemd\n"
        return False

    try:
        machine.power_on()
        eventually_sync(runs_systemd, within_s=BOOT_S, every_s=0)
    finally:
        machine.remove()
    assert Path("/proc/self/ns/net").readlink() not in seen


def test_wires_delete_only_their_own_namespaces(monkeypatch):
    monkeypatch.setattr("tests.hosts.wires._PREFIX", "ovenbird-test-wires")
    own = Wires()
    plugged, other = own.plug(1), f"{own.outside_namespace.name}4"  # of a process whose pid has one more digit
    ip("netns", "add", other)
    own.close()
    left = {own.outside_namespace.name, plugged, other} & set(ip("netns", "list").split())
    ip("netns", "delete", other)
    assert left == {other}
