"""Two machines with Corosync and Pacemaker, configured by Ovenbird's code, and a third one as their witness.

`ocf:pacemaker:Stateful` stands in for the databases. It records in a file whether it is promoted.
"""

import json
import sysconfig
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event, Thread
from typing import Any

from tests.cache import CHECKOUT
from tests.hosts.checkout import PYTHON, PYTHON_HOME
from tests.hosts.images import chosen, root_with_all
from tests.hosts.machine import Machine
from tests.hosts.wires import UNDERLAY, Wires
from tests.waiting import eventually_sync
from tools import interpreter

from ovenbird.pacemaker.shared import new_shared
from ovenbird.plan.pacemaker.corosync import corosync_name

ADDRESS = f"{UNDERLAY}.100"
AGENT = "ocf:pacemaker:Stateful"
_FENCES = {"bookworm": ("fence-agents", "ipmitool"), "trixie": ("fence-agents-ipmilan",)}
_STATE = "/run/Stateful-ovenbird-databases.state"
_MOUNTS = {
    CHECKOUT / "src": "/opt/ovenbird",
    Path(sysconfig.get_path("purelib")): "/opt/site-packages",
    interpreter.directory(): PYTHON_HOME,
}
_CALL = """
import asyncio, dataclasses, json, sys
from ovenbird.pacemaker import cib, host, shared, status, witness
from ovenbird.plan.pacemaker.site import Site
given = json.loads(sys.stdin.read())
site = given.get("site")
if site:
    given["site"] = Site(**site)
if "shared" in given:
    given["shared"] = shared.SharedSecrets.from_json(given["shared"])
async def main():
    CODE
print(json.dumps(asyncio.run(main()), default=dataclasses.asdict))
"""


def packages_of(release: str) -> tuple[str, ...]:
    """Return the Debian packages that active-backup hosts and their witness need."""
    corosync = ("corosync", "corosync-qdevice", "corosync-qnetd")
    pacemaker = (
        "pacemaker",
        "pacemaker-cli-utils",
        "resource-agents",
        *_FENCES.get(chosen(release), _FENCES["trixie"]),
        "crmsh",
        "python3-click",
    )
    return corosync + pacemaker


@dataclass
class Timeline:
    """Samples of the machines' state."""

    moments: list[tuple[float, frozenset[str], frozenset[str]]] = field(default_factory=list)
    """The time, the promoted hosts, and the hosts that had the virtual IP."""

    @property
    def most_active(self) -> int:
        return max(len(active) for _, active, _ in self.moments)

    def first(self, active: str, since_s: float) -> float:
        """Return how many seconds after `since_s` a machine was first seen promoted."""
        return next(at_s for at_s, names, _ in self.moments if at_s > since_s and active in names) - since_s


class Pair:
    """The machines. They are initially powered off."""

    def __init__(self, release: str, disks: Path, wires: Wires, witness: Machine | None = None) -> None:
        """With the running `witness` of another pair, this is a second cluster of the same name."""
        root = root_with_all(release, *packages_of(release))
        self.machines = {
            name: Machine(name, number, root, disks / f"{release}-{name}", wires, seen=_MOUNTS)
            for number, name in (enumerate(("h1", "h2"), 34) if witness else enumerate(("h1", "h2", "witness"), 31))
        }
        self._own = tuple(self.machines)
        self.machines |= {"witness": witness} if witness else {}
        self.address = f"{UNDERLAY}.101" if witness else ADDRESS
        self.hosts = [self.machines["h1"], self.machines["h2"]]
        self.shared: dict[str, str] = {}

    def boot(self, *names: str) -> None:
        """Power on, and wait until systemd has finished starting."""
        for name in names:
            self.machines[name].power_on()
        for name in names:
            self.machines[name].await_up()

    def site(self, **settings: Any) -> dict[str, Any]:
        """Return the fields of the `Site` that is passed to Ovenbird's code."""
        hosts = {machine.name: machine.address for machine in self.hosts}
        return {"cluster": "pair", "hosts": hosts, "address": self.address, "prefix_length": 24, **settings}

    def call(self, name: str, code: str, **given: Any) -> Any:
        """Run a statement with Ovenbird's code on a machine, and return its result."""
        words = ("env", "PYTHONPATH=/opt/ovenbird:/opt/site-packages", PYTHON, "-c", _CALL.replace("CODE", code))
        script = 'text="$1"; shift; printf %s "$text" | "$@"'
        output = self.machines[name].do("sh", "-c", script, "sh", json.dumps(given), *words, timeout_s=300)
        return json.loads(output.splitlines()[-1])

    def certify(self) -> dict[str, str]:
        """Set up the witness, and return the secrets of a cluster that is registered with it."""
        authority = self.call("witness", "return await witness.start_witness()")
        new = new_shared()
        name = corosync_name("pair", new.key)
        request = self.call("h1", "return await witness.create_request(given['a'], given['n'])", a=authority, n=name)
        certificate = self.call("witness", "return await witness.sign(given['n'], given['r'])", n=name, r=request)
        arguments = "given['shared'], given['w'], given['a'], given['c']"
        code = f"return (await witness.import_certificate({arguments})).to_json()"
        return self.call(
            "h1", code, shared=new.to_json(), w=self.machines["witness"].address, a=authority, c=certificate
        )

    def configure(self, site: Mapping[str, Any]) -> list[bool]:
        """Configure the site's hosts and Pacemaker; return for each of them whether anything changed."""
        code = "return await host.configure_host(given['site'], given['shared'])"
        with ThreadPoolExecutor(2) as pool:
            done = list(pool.map(lambda name: self.call(name, code, site=site, shared=self.shared), site["hosts"]))
        code = f"return await cib.apply_resources(given['site'], agent='{AGENT}', alone=True)"
        return [*done, self.call("h1", code, site=site)]

    def create_cluster(self) -> None:
        """Create the cluster in the documented order: the first host, the witness, the second host."""
        self.boot(*self._own)
        self.shared = self.certify()
        first, _ = self.hosts
        self.configure(self.site(hosts={first.name: first.address}))
        self.configure(self.witnessed)

    @property
    def witnessed(self) -> dict[str, Any]:
        """The fields of the `Site` with the witness."""
        return self.site(witness=self.machines["witness"].address)

    def now(self) -> tuple[frozenset[str], frozenset[str]]:
        """Return the promoted hosts, and the hosts that have the virtual IP."""
        active = {each.name for each in self.hosts if each.read(_STATE).strip() == "Promoted"}
        return frozenset(active), frozenset(each.name for each in self.hosts if self.address in each.local_addresses())

    def await_active(self, *names: str, within_s: float = 60) -> str:
        """Wait until one of these hosts is promoted and has the virtual IP, and return its name."""

        def settled() -> str:
            active, addressed = self.now()
            return next(iter(active)) if active == addressed and active & set(names or ("h1", "h2")) else ""

        return eventually_sync(settled, within_s=within_s)

    def await_both(self, within_s: float = 90) -> tuple[str, str]:
        """Wait until both hosts run the resource, and return the names of the active host and the standby."""
        eventually_sync(lambda: all(each.read(_STATE) for each in self.hosts), within_s=within_s)
        active = self.await_active(within_s=within_s)
        return active, "h2" if active == "h1" else "h1"

    @contextmanager
    def sampling(self) -> Iterator[Timeline]:
        """Sample the hosts' state every 20 ms."""
        seen = Timeline()
        with _polling(lambda: seen.moments.append((time.monotonic(), *self.now()))):
            yield seen

    def remove(self) -> None:
        """Stop the machines and delete their disks."""
        for name in self._own:
            self.machines[name].remove()


@contextmanager
def _polling(act: Callable[[], None]) -> Iterator[None]:
    """Call a function every 20 ms."""
    done = Event()

    def poll() -> None:
        while not done.wait(0.02):
            act()

    thread = Thread(target=poll)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
