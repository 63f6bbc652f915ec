"""Three Debian 13 machines with Podman and Docker, on which docs/how-to/containers.md is followed as written."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.cache import CHECKOUT
from tests.hosts.images import root_with_all
from tests.hosts.machine import Machine
from tests.hosts.manual import CENTRAL, INSTALL, ManualMachines
from tests.hosts.wires import Wires
from tests.waiting import eventually_sync

PAGE = "how-to/containers.md"
_PODMAN, _DOCKER = ("podman", "netavark", "aardvark-dns", "crun"), ("docker.io", "docker-cli", "docker-compose")
PACKAGES = (*_PODMAN, *_DOCKER, "busybox-static", "systemd-container", "curl")
BALANCER = "http://172.16.0.180"
HOMES = {"web1": "h1", "web2": "h2", "db": "h3"}
_ROOT_FILE_SYSTEM = r"""
mkdir -p /var/lib/machines/web1 && cd /var/lib/machines/web1
mkdir -p bin etc usr/lib www/cgi-bin && cp /bin/busybox bin && echo ID=small > etc/os-release
for program in sh cat httpd ip nslookup ping wget; do ln -s busybox bin/$program; done
printf '#!/bin/sh\ntrap exit TERM\nlink=$(ip link show eth0); link=${link#*ether }\n' > start
echo 'echo ${link%% *} > /www/index.html' >> start
printf 'httpd -f -p ${1:-80} -h /www & wait\n' >> start
printf '#!/bin/sh\necho; wget -q -T 2 -O - http://db.shop.internal:5432/\n' > www/cgi-bin/db
chmod +x start www/cgi-bin/db
tar -c . | $0 import --change 'CMD ["/start"]' - shop/web
tar -c . | $0 import --change 'CMD ["/start", "5432"]' - shop/db
"""
"""Each container serves its MAC address, and at /cgi-bin/db that of the database."""
_IN_A_CONTAINER = {
    "/etc/containers/storage.conf": '[storage]\ndriver = "vfs"\ngraphroot = "/var/lib/containers/storage"\n'
    'runroot = "/run/containers/storage"\n',
    "/etc/containers/containers.conf": '[containers]\ncgroups = "disabled"\nkeyring = false\n',
}
"""The machines are containers themselves."""


@contextmanager
def shop(engine: str, package: Path, disks: Path, wires: Wires) -> Iterator[ManualMachines]:
    """Provide the cluster of the tutorial, with the images and the declared objects of the example."""
    site = ManualMachines(package, disks / engine, wires)
    try:
        masked = () if engine == "docker" else ("docker", "containerd")
        site.boot_new(*CENTRAL, root=root_with_all("trixie", *PACKAGES), masked=masked, runs_containers=True)
        for machine in site.machines.values():
            for path, text in _IN_A_CONTAINER.items():
                machine.path(path).write_text(text)
            machine.do("sh", "-ec", _ROOT_FILE_SYSTEM, engine)
        site.follow(INSTALL, "Steps", matching="apt|ovenbird (init|host add|join)")
        site.await_verdict("healthy")
        site.follow(PAGE, "Declare the network")
        yield site
    finally:
        site.remove()


def block(language: str, containing: str) -> str:
    """Return a file that the manual shows."""
    blocks = re.findall(rf"```{language}\n(.*?)```", (CHECKOUT / "docs" / PAGE).read_text(), re.DOTALL)
    return next(each for each in blocks if containing in each)


def fetch(wires: Wires, path: str = "/") -> str:
    """Return the load balancer's response, or ""."""
    return wires.outside(
        "curl", "--noproxy", "*", "--fail", "--silent", "--max-time", "3", BALANCER + path
    ).stdout.strip()


def mac_of(machine: Machine, port: str) -> str:
    return machine.ask("describe", "port", port)["assigned"]["mac"]


def await_servers(wires: Wires, macs: set[str], *, within_s: float = 120) -> None:
    """Wait until exactly these containers answer a series of requests, and none of the requests fails."""

    def are_serving() -> bool:
        seen = set()
        for _ in range(16):
            seen.add(fetch(wires))
            assert seen <= macs
        assert seen == macs
        return True

    eventually_sync(are_serving, within_s=within_s, every_s=0.5)
