"""Benchmark: throughput and gateway failover with encrypted tunnels.

The peer for the throughput is strongSwan with its own policies and the same cipher, on the same tunnel of the same lab.
The peer for the failover is that lab without encryption.

    scripts/bench kernel-ipsec
"""

import argparse
import json
import os
import secrets
import signal
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from statistics import median

from bench.line import Goal, print_line
from tests.kernel.ipsec.site import Pings, charon_pids, make_room, switch

from ovenbird.plan.ipsec.strongswan import ESP_PROPOSAL
from ovenbird_lab.drill.connections.site import COMPUTE, UPSTREAM, Site, running_site, wait_until

SWANCTL = """connections {{
 peer {{
  remote_addrs = {peer}
  local {{
   auth = psk
  }}
  remote {{
   auth = psk
  }}
  children {{
   geneve {{
    mode = transport
    local_ts = dynamic[udp]
    remote_ts = dynamic[udp]
    esp_proposals = {proposal}
   }}
  }}
 }}
}}
secrets {{
 ike {{
  secret = {secret}
 }}
}}
"""


@contextmanager
def plain_strongswan(site: Site) -> Iterator[None]:
    """Encrypt the tunnel to the active gateway with the distribution's settings."""
    ends, secret, daemons = (site.lab.node(COMPUTE), site.lab.node(site.active())), secrets.token_hex(), []
    for node, peer in (ends, ends[::-1]):
        settings = SWANCTL.format(peer=peer.address, proposal=ESP_PROPOSAL, secret=secret)
        node.path("/etc/swanctl/swanctl.conf").write_text(settings)
        daemons.append(node.popen(["charon-systemd"], stderr=subprocess.DEVNULL))
        wait_until("strongSwan is configured", lambda node=node: node.run(["swanctl", "--load-all"]).checked())
    ends[0].run(["swanctl", "--initiate", "--child", "geneve"]).checked()
    yield
    for node, daemon in zip(ends, daemons, strict=True):
        os.kill(*charon_pids(node), signal.SIGTERM)
        daemon.wait(30)


def throughput_mbps(site: Site) -> float:
    """Return the rate of one TCP connection from a workload to the upstream host."""
    sent = (
        site.lab.node(COMPUTE).workload("vm1").run(["iperf3", "--json", "--omit=3", "--time=5", "--client", UPSTREAM])
    )
    return json.loads(sent.checked().stdout)["end"]["sum_received"]["bits_per_second"] / 1e6


def failover_s(site: Site) -> float:
    """Return the outage when the active gateway loses power."""
    site.wait_healthy()
    active = site.active()
    with Pings(site) as pings:
        site.lab.power_off(active)
    site.lab.power_on(active)
    site.wait_healthy()
    return pings.gap_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5)
    rounds, rates, outages = parser.parse_args().rounds, defaultdict(list), defaultdict(list)
    with running_site(f"ipsec-{os.getpid()}") as site:
        make_room(site)
        site.lab.outside.run(["iperf3", "--server", "--daemon"]).checked()
        for _ in range(rounds):
            with plain_strongswan(site):
                rates["peer"].append(throughput_mbps(site))
            rates["limit"].append(throughput_mbps(site))
            switch(site, "enable")
            rates["ours"].append(throughput_mbps(site))
            switch(site, "disable")
        for _ in range(rounds):  # last, because a gateway that has just booted keeps the guest busy
            outages["peer"].append(failover_s(site))
            switch(site, "enable")
            outages["ours"].append(failover_s(site))
            switch(site, "disable")
    for name, unit, samples, goal in (
        ("throughput with IPsec beside plain strongSwan; the limit is plaintext", "Mbit/s", rates, (">=", 0.9)),
        ("gateway failover with IPsec beside plaintext", "s", outages, ("<=", 1.1)),
    ):
        medians = {side: round(median(values), 3) for side, values in samples.items()}
        ranges = {side: [round(min(values), 3), round(max(values), 3)] for side, values in samples.items()}
        line = {"name": name, "unit": unit, "limit": None, **medians, "ranges": ranges}
        print_line(line | {"ratio": round(medians["ours"] / medians["peer"], 2)}, Goal("ratio", *goal))


if __name__ == "__main__":
    main()
