"""The firewall block of kernel tunnels, tested with real datagrams in a network namespace."""

import json
import subprocess
import sys

SCRIPT = """
import asyncio, json, socket, subprocess, time
from ovenbird.host.chassis import startup_gate

def arrives(source, port):
    with socket.socket(type=socket.SOCK_DGRAM) as here, socket.socket(type=socket.SOCK_DGRAM) as there:
        here.bind(("127.0.0.1", port))
        here.settimeout(0.2)
        there.bind((source, 0))
        there.sendto(b"x", ("127.0.0.1", port))
        try:
            return bool(here.recv(1))
        except TimeoutError:
            return False

def passing():
    kinds = {"gateway": ("127.0.0.2", 6081), "compute": ("127.0.0.3", 6081), "other": ("127.0.0.3", 6080)}
    return [name for name, kind in kinds.items() if arrives(*kind)]

async def play():
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    tunnels, seen = startup_gate.FilterBlock(), {}
    await tunnels.block()
    seen["blocked"] = passing()
    await tunnels.block(["127.0.0.2"])
    seen["gateways first"] = passing()
    await tunnels.open()
    seen["open"] = passing()
    startup_gate.LIFETIME_S = 1
    await tunnels.block()
    deadline_s = time.monotonic() + 5
    while not arrives("127.0.0.3", 6081) and time.monotonic() < deadline_s:
        pass
    seen["abandoned"] = passing()
    print(json.dumps(seen))

asyncio.run(play())
"""


def test_only_tunnels_are_blocked_and_the_block_expires_without_the_agent() -> None:
    words = ["unshare", "--net", sys.executable, "-c", SCRIPT]
    ran = subprocess.run(words, capture_output=True, text=True, timeout=60, check=False)
    assert ran.returncode == 0, ran.stderr
    assert json.loads(ran.stdout) == {
        "blocked": ["other"],
        "gateways first": ["gateway", "other"],
        "open": ["gateway", "compute", "other"],
        "abandoned": ["gateway", "compute", "other"],
    }
