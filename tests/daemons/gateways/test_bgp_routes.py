"""The advertised routes in a real kernel, compared with what ip-route(8) adds and shows."""

import errno
import subprocess
from collections.abc import Iterator

import pytest

from ovenbird.host.bgp.route_table import change_routes, read_routes
from ovenbird.plan.bgp.routes import AdvertisedRoute, changes

BRIDGE = "br-route-test"
DIRECT, BEHIND = AdvertisedRoute("192.0.2.9", BRIDGE), AdvertisedRoute("10.1.0.0/24", BRIDGE, "192.0.2.9")


def ip(words: str) -> list[str]:
    done = subprocess.run(["ip", *words.split()], check=True, capture_output=True, text=True)
    return [line.strip() for line in done.stdout.splitlines()]


async def reconcile(*wanted: AdvertisedRoute) -> None:
    await change_routes(changes(wanted, await read_routes()))


@pytest.fixture(autouse=True)
def bridge() -> Iterator[None]:
    ip(f"link add {BRIDGE} up type veth peer name {BRIDGE}-p")
    ip(f"link set {BRIDGE}-p up")
    yield
    ip(f"link del {BRIDGE}")


async def test_routes_equal_those_of_ip_and_other_routes_are_left_alone() -> None:
    assert await read_routes() == frozenset()
    ip(f"route add 198.51.100.0/24 dev {BRIDGE} proto 111")
    ip(f"route add default dev {BRIDGE} table 111 proto bird")
    others = ip("-4 route show table all")
    ip(f"route add 192.0.2.9 dev {BRIDGE} proto 111 table 111")
    ip(f"route add 10.1.0.0/24 via 192.0.2.9 dev {BRIDGE} proto 111 table 111 onlink")
    by_ip = ip("-4 route show table all")
    assert await read_routes() == {DIRECT, BEHIND}

    await reconcile()
    assert ip("-4 route show table all") == others
    await reconcile(DIRECT, AdvertisedRoute(BEHIND.prefix, BRIDGE, "192.0.2.1"))
    await reconcile(DIRECT, BEHIND)
    assert ip("-4 route show table all") == by_ip


async def test_routes_on_a_missing_bridge_are_reported_and_do_not_stop_thousands_of_others() -> None:
    missing = [AdvertisedRoute(f"10.0.{at // 250}.{at % 250}", "br-missing") for at in range(1000)]
    others = {AdvertisedRoute(f"10.1.{at // 250}.{at % 250}", BRIDGE) for at in range(5000)}
    with pytest.raises(OSError, match=r"cannot add the route to 10\.0\.0\.0 on br-missing") as raised:
        await reconcile(*missing, *others)
    assert raised.value.errno == errno.ENODEV
    assert await read_routes() == others
