"""What earlier builds have stored: one directory for each commit whose formats are promised.

    python -m tests.samples.stored COMMIT    adds the sample of a release

Each has the Ovenbird database of a cluster, its objects as that build's API listed them, and a backup if it made any.
"""

import gzip
import json
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from tests.daemons.hosts.upgrade_support import OldSite, source_of
from tests.interfaces.command import PROGRAM
from tests.waiting import eventually_sync

from ovenbird.model.cluster import Cluster, Database, Host, Role
from ovenbird.model.errors import OvenbirdError

SAMPLES = Path(__file__).parent
CLUSTER = Cluster(
    name="test",
    hosts=(
        Host(name="c1", address="127.8.0.1", roles=frozenset({Role.CENTRAL})),
        *(
            Host(name=f"g{n}", address=f"127.8.1.{n}", roles=frozenset({Role.GATEWAY}), uplinks={"ext": "eth1"})
            for n in (1, 2)
        ),
    ),
)
OBJECTS = """
ExternalNetwork public {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254, pool: [172.16.0.100-172.16.0.199]}
Router r1 {external: {network: public}}
Router r2 {external: {network: public}, gateways: {mode: active-active}}
Router r3 {external: {network: public}, gateways: {mode: active-active, failover: controller}}
Router r4 {external: {network: public}, gateways: {mode: gateway-router}}
SecurityGroup web {in: [{protocol: tcp, ports: [80], from_groups: [web]}]}
Network blue {cidr: 192.168.1.0/24, router: r1}
Router r1 {external: {network: public}, routes: [{to: 10.9.0.0/16, via: 192.168.1.9}]}
Port vm1 {network: blue}
Port vm2 {network: blue}
Port vm2 {network: blue, security_groups: [web]}
FloatingIP f1 {network: public, port: vm1}
LoadBalancer lb {network: public, ports: [{port: 80, targets: [{port: vm2}]}]}
"""
"""A build refuses those that it does not know."""


def assert_whole(objects: list[dict[str, Any]], sample: Path) -> None:
    """Check that the objects of this version's API have everything that the sample's build listed."""

    def includes(now: Any, then: Any) -> bool:
        if isinstance(then, dict):
            return all(key == "failover" or includes(now.get(key), value) for key, value in then.items())
        if isinstance(then, list):
            return len(now or ()) == len(then) and all(map(includes, now or (), then, strict=True))
        return now == then or not (now or then)

    stored = {(each["kind"], each["name"]): each for each in json.loads((sample / "objects.json").read_text())}
    found = {(each["kind"], each["name"]): each for each in objects}
    assert found.keys() == stored.keys()
    for key, each in stored.items():
        assert includes(found[key], each), f"{found[key]} lacks something of {each}"


def _declare(site: OldSite) -> list[dict[str, Any]]:
    eventually_sync(lambda: site.declare("c1", "first"), within_s=30, every_s=0.2)
    for kind, name, spec in (line.split(" ", 2) for line in OBJECTS.strip().splitlines()):
        text = f"{{kind: {kind}, name: {name}, spec: {spec}}}"
        try:
            site.api("c1").post("/v1/apply", {"documents": [{"file": "sample", "text": text}], "dry_run": False})
        except OvenbirdError as error:
            sys.stderr.write(f"{kind}/{name} is left out: {error}\n")
    objects = site.api("c1").get("/v1/objects")["objects"]
    return [{key: each[key] for key in ("kind", "name", "spec", "assigned")} for each in objects]


def _make(commit: str, work: Path) -> None:
    sample, code = SAMPLES / commit, source_of(commit, work)
    site = OldSite(work / "site", code, CLUSTER)
    sample.mkdir()
    try:
        site.start("c1")
        layout = site.layout("c1")
        (sample / "objects.json").write_text(json.dumps(_declare(site)) + "\n")
        northbound = f"--db=unix:{layout.database_run(Database.NB)}.sock"
        subprocess.run(["ovn-nbctl", northbound, "--wait=sb", "ls-add", "theirs"], check=True, timeout=60)
        words = ("backup", "create", str(sample / "backup.tar.gz"), "--root", str(layout.root), "--node", "c1")
        subprocess.run(site.enter("env", f"PYTHONPATH={code}", *PROGRAM, *words), check=False, timeout=60)
    finally:
        site.power_cut()
    with (
        layout.database_file(Database.OVENBIRD).open("rb") as file,
        gzip.open(sample / "ovenbird.db.gz", "wb") as packed,
    ):
        shutil.copyfileobj(file, packed)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        _make(sys.argv[1], Path(directory))
