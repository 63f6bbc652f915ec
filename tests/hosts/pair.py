"""Two machines with Corosync and Pacemaker, set up by Ovenbird's code, and one that may be their witness.

`ocf:pacemaker:Stateful` stands in for the databases: it keeps whether it is promoted in a file.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event, Thread
from typing import Any

from tests.hosts.images import CHECKOUT, root_with
from tests.hosts.machine import Machine
from tests.hosts.wires import UNDERLAY, Wires
from tests.waiting import eventually_sync

ADDRESS = f"{UNDERLAY}.100"
AGENT = "ocf:pacemaker:Stateful"
_FENCES = {"bookworm": ("fence-agents", "ipmitool"), "trixie": ("fence-agents-ipmilan",)}
_STATE = "/run/Stateful-ovenbird-databases.state"
_MOUNTS = {
    CHECKOUT / "src": "/opt/ovenbird",
    CHECKOUT / ".venv" / "lib" / "python3.11" / "site-packages": "/opt/site-packages",
}
_CALL = """
import asyncio, dataclasses, json, sys
from ovenbird.pacemaker import cib, host, shared, status, witness
from ovenbird.plan.pacemaker.site import Site
told = json.loads(sys.stdin.read())
site = told.get("site")
if site:
    told["site"] = Site(**site)
if "shared" in told:
    told["shared"] = shared.SharedSecrets.from_json(told["shared"])
async def main():
    CODE
print(json.dumps(asyncio.run(main()), default=dataclasses.asdict))
"""


def packages_of(release: str) -> tuple[str, ...]:
    """Return the packages of Debian that hosts under Pacemaker, and their witness, get from its repository."""
    corosync = ("corosync", "corosync-qdevice", "corosync-qnetd")
    pacemaker = ("pacemaker", "pacemaker-cli-utils", "resource-agents", *_FENCES[release], "crmsh", "python3-click")
    return corosync + pacemaker


@dataclass
class Timeline:
    """What was seen of the machines, moment by moment."""

    moments: list[tuple[float, frozenset[str], frozenset[str]]] = field(default_factory=list)
    """Time, where databases were active, who had the address."""

    @property
    def most_active(self) -> int:
        return max(len(active) for _, active, _ in self.moments)

    def first(self, active: str, since_s: float) -> float:
        """Return how long after a time a machine was active."""
        return next(at_s for at_s, names, _ in self.moments if at_s > since_s and active in names) - since_s


class Pair:
    """The machines, which are off when made."""

    def __init__(self, release: str, disks: Path, wires: Wires) -> None:
        root = root_with(release, *packages_of(release))
        self.machines = {
            name: Machine(name, number, root, disks / f"{release}-{name}", wires, seen=_MOUNTS)
            for number, name in enumerate(("h1", "h2", "witness"), 31)
        }
        self.hosts = [self.machines["h1"], self.machines["h2"]]
        self.shared: dict[str, str] = {}

    def boot(self, *names: str) -> None:
        """Power on, and return when systemd has started everything."""
        for name in names:
            self.machines[name].power_on()
        for name in names:
            self.machines[name].await_up()

    def site(self, **settings: Any) -> dict[str, Any]:
        """Return what Ovenbird's code is told of the cluster."""
        hosts = {machine.name: machine.address for machine in self.hosts}
        return {"cluster": "pair", "hosts": hosts, "address": ADDRESS, "prefix_length": 24, **settings}

    def call(self, name: str, code: str, **told: Any) -> Any:
        """Run a statement with Ovenbird's code on a machine, and return its result."""
        words = ("env", "PYTHONPATH=/opt/ovenbird:/opt/site-packages", "python3", "-c", _CALL.replace("CODE", code))
        script = 'text="$1"; shift; printf %s "$text" | "$@"'
        said = self.machines[name].do("sh", "-c", script, "sh", json.dumps(told), *words, timeout_s=300)
        return json.loads(said.splitlines()[-1])

    def certify(self) -> dict[str, str]:
        """Have the witness open, and return the secrets of a cluster that it knows."""
        authority = self.call("witness", "return await witness.start_witness()")
        request = self.call("h1", "return await witness.create_request(told['a'], 'pair')", a=authority)
        certificate = self.call("witness", "return await witness.sign('pair', told['r'])", r=request)
        code = (
            "return (await witness.import_certificate(shared.new_shared(), told['w'], told['a'], told['c'])).to_json()"
        )
        return self.call("h1", code, w=self.machines["witness"].address, a=authority, c=certificate)

    def bring(self, site: Mapping[str, Any]) -> list[bool]:
        """Set the site's hosts up; whether that changed anything on each, and in Pacemaker."""
        code = "return await host.configure_host(told['site'], told['shared'])"
        with ThreadPoolExecutor(2) as pool:
            done = list(pool.map(lambda name: self.call(name, code, site=site, shared=self.shared), site["hosts"]))
        code = f"return await cib.apply_resources(told['site'], agent='{AGENT}', alone=True)"
        return [*done, self.call("h1", code, site=site)]

    def unite(self) -> None:
        """Make a cluster of them as people do: a host, its witness, the other host."""
        self.boot(*self.machines)
        self.shared = self.certify()
        first, _ = self.hosts
        self.bring(self.site(hosts={first.name: first.address}))
        self.bring(self.witnessed)

    @property
    def witnessed(self) -> dict[str, Any]:
        """What Ovenbird's code is told where the witness has the third vote."""
        return self.site(witness=self.machines["witness"].address)

    def now(self) -> tuple[frozenset[str], frozenset[str]]:
        """Return where databases are active, and who has the address."""
        active = {each.name for each in self.hosts if each.read(_STATE).strip() == "Promoted"}
        return frozenset(active), frozenset(each.name for each in self.hosts if ADDRESS in each.local_addresses())

    def await_active(self, *names: str, within_s: float = 60) -> str:
        """Return who is active, once one of these is, and has the address."""

        def settled() -> str:
            active, addressed = self.now()
            return next(iter(active)) if active == addressed and active & set(names or ("h1", "h2")) else ""

        return eventually_sync(settled, within_s=within_s)

    def await_both(self, within_s: float = 90) -> tuple[str, str]:
        """Return who is active and who stands by, once both are settled."""
        eventually_sync(lambda: all(each.read(_STATE) for each in self.hosts), within_s=within_s)
        active = self.await_active(within_s=within_s)
        return active, "h2" if active == "h1" else "h1"

    @contextmanager
    def watched(self) -> Iterator[Timeline]:
        """Look at the hosts every 20 ms."""
        seen = Timeline()
        with _polling(lambda: seen.moments.append((time.monotonic(), *self.now()))):
            yield seen

    def remove(self) -> None:
        """End the machines and delete their disks."""
        for machine in self.machines.values():
            machine.remove()


@contextmanager
def _polling(act: Callable[[], None]) -> Iterator[None]:
    """Do something every 20 ms."""
    done = Event()

    def go_on() -> None:
        while not done.wait(0.02):
            act()

    thread = Thread(target=go_on)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
