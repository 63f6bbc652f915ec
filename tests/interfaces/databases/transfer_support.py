"""What `test_transfer.py` shares with other tests."""

import contextlib
import hashlib
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.interfaces.central import Central

from ovenbird.client.client import Client
from ovenbird.model.cluster import Database

DEADLINE_S = 20
DECLARED = """
kind: Network
name: blue
spec: {cidr: 10.1.0.0/24}
---
kind: Port
name: web
spec: {network: blue}
"""
BY_HAND = """
ls-add old -- set Logical_Switch old other_config:subnet=192.168.7.0/24
lsp-add old vm1 -- lsp-set-addresses vm1 dynamic
lsp-add old vm2 -- lsp-set-addresses vm2 "0a:00:00:00:00:02 192.168.7.50" -- lsp-set-port-security vm2 0a:00:00:00:00:02
acl-add old to-lport 1000 "outport == \\"vm1\\" && ip4" allow-related
pg-add group1 vm1 vm2
lb-add lb1 192.168.7.200:80 192.168.7.50:80 -- ls-lb-add old lb1
lr-add edge -- lrp-add edge edge-old 0a:00:00:00:01:01 192.168.7.1/24
lrp-add edge edge-out 0a:00:00:00:01:02 172.31.0.9/24
lrp-set-gateway-chassis edge-out former-gateway 10
lsp-add old old-edge -- lsp-set-type old-edge router -- lsp-set-addresses old-edge router
lsp-set-options old-edge router-port=edge-old
ls-add out -- lsp-add out out-net -- lsp-set-type out-net localnet -- lsp-set-options out-net network_name=datacentre
lr-nat-add edge snat 172.31.0.9 192.168.7.0/24
"""


@contextlib.contextmanager
def child(*command: str | Path) -> Iterator[None]:
    """Run an OVN daemon for the duration of the context."""
    running = subprocess.Popen([*command, "-vconsole:off"], stdin=subprocess.DEVNULL)
    try:
        yield
    finally:
        running.kill()
        running.wait(DEADLINE_S)


def ctl(tier: Central, database: Database, *words: str) -> str:
    remote = f"--db=unix:{tier.layout('c1').database_run(database)}.sock"
    command = [f"ovn-{database.short}ctl", remote, f"--timeout={DEADLINE_S}", *words]
    return subprocess.run(command, check=True, capture_output=True, text=True, timeout=DEADLINE_S + 5).stdout


def rows(tier: Central, table: str, *columns: str) -> dict[str, list]:
    """Return these columns of every row, by UUID."""
    result = json.loads(
        ctl(tier, Database.NB, "--format=json", f"--columns={','.join(('_uuid', *columns))}", "list", table)
    )
    return {row[0][1]: row[1:] for row in result["data"]}


def audit(tier: Central) -> tuple[int, int]:
    """Return the number of corrections and conflicts that an audit of NB finds."""
    result = Client([tier.socket()]).get("/v1/audit")
    return result["steps"], result["conflicts"]


def append(file: Path, change: dict) -> None:
    """Append a transaction to a database file that is not being served (ovsdb(5), "Standalone Format")."""
    record = json.dumps(change).encode() + b"\n"
    with file.open("ab") as log:
        log.write(b"OVSDB JSON %d %s\n" % (len(record), hashlib.sha1(record).hexdigest().encode()) + record)
