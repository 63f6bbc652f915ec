"""No secret leaves its place: not to a host that is not central, a user who may only read, a log or a bundle."""

import json
import shutil
import tarfile
from uuid import uuid4

import pytest
from tests.lab.access.certificates_support import KEYS, change, written
from tests.lab.databases.pacemaker_support import active
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird.pki.tokens import read_login, read_token
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

LAB_FILE = """
databases: active-backup
routed: true
nodes:
  - {name: c1, roles: [central]}
  - {name: c2, roles: [central]}
  - {name: g1, roles: [gateway], uplink: false}
"""
pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(600),
    pytest.mark.skipif(shutil.which("pacemakerd") is None, reason="Pacemaker is not installed"),
    pytest.mark.topology(Topology.of(LAB_FILE)),
]


def cli(node: Node, *words: str, given: str = "") -> str:
    return node.run(["ovenbird", *words], stdin=given, timeout_s=90).checked().stdout


def await_active(lab: Lab) -> Node:
    return lab.node(eventually_sync(lambda: active(lab), within_s=60, every_s=1))


def plant(node: Node, file: str, text: str, mode: str = "600") -> None:
    node.run(["install", "-D", "-m", mode, "/dev/stdin", file], stdin=text).checked()


def gateway_object(lab: Lab) -> dict:
    found = json.loads(cli(lab.node("c1"), "get", "host", "g1", "-o", "json"))
    (host,) = found.get("objects", [found])
    return {key: host[key] for key in ("kind", "name", "spec")}


def test_gateway_writes_only_its_own_rows_on_either_active_host(shared_lab: Lab) -> None:
    gateway, comment = shared_lab.node("g1"), {"op": "comment", "comment": "nothing"}
    for is_last in (False, True):
        here = await_active(shared_lab)
        address = shared_lab.spec.cluster().host(here.name).address
        for port, database, table, column, forbidden in (
            (6642, "OVN_Southbound", "Chassis_Private", "nb_cfg", ("DNS", "Connection")),
            (6661, "Ovenbird", "Node", "heartbeat_s", ("Invitation", "Access", "Object", "Standby", "Connection")),
        ):
            assert written(gateway, address, port, database, change(table, "name", "g1", {column: 1})) == ""
            for each in forbidden:
                assert "prohibit" in written(
                    gateway, address, port, database, {"op": "insert", "table": each, "row": {}}
                )
        for port, database in ((6641, "OVN_Northbound"), (6645, "OVN_Southbound"), (6664, "Ovenbird")):
            assert written(here, address, port, database, comment) == ""
            assert "not reached" in written(gateway, address, port, database, comment)
        if not is_last:
            cli(here, "db", "move-leader", here.name)


def test_bgp_password_is_taken_from_a_file_and_refused_in_a_host(shared_lab: Lab) -> None:
    here, gateway, host = await_active(shared_lab), shared_lab.node("g1"), gateway_object(shared_lab)
    (neighbor,) = host["spec"]["bgp"]["neighbors"]
    file, neighbor["password"] = f"/etc/ovenbird/bgp-passwords/{neighbor['address']}", "declared"
    refused = here.run(["ovenbird", "apply", "-f", "-"], stdin=json.dumps(host))
    assert not refused.ok
    assert file in refused.stderr

    plant(gateway, file, "two words\r\n")
    eventually_sync(lambda: not active(shared_lab), within_s=20, every_s=0.5)  # the neighbor has no password
    plant(gateway, file, 'a "typo"\n')
    log = gateway.path("/var/log/ovenbird/agent.log")
    eventually_sync(lambda: "bgp.password_unusable" in log.read_text(), within_s=10)
    assert 'password "two words";' in gateway.path("/run/ovenbird/bird.conf").read_text()
    gateway.path(file).unlink()
    await_active(shared_lab)


def planted_secrets(lab: Lab, here: Node) -> dict[str, str]:
    """Give the cluster every kind of secret, use each, and return them by name."""
    secrets = {name: uuid4().hex for name in ("BGP file", "BGP field", "backup command", "monitor", "wrong")}
    host, gateway = gateway_object(lab), lab.node("g1")
    (neighbor,) = host["spec"]["bgp"]["neighbors"]
    plant(gateway, f"/etc/ovenbird/bgp-passwords/{neighbor['address']}", secrets["BGP file"])
    for password in (secrets["wrong"], secrets["BGP field"]):  # the history has the first
        neighbor["password"] = password
        here.run(["ovenbird", "apply", "-f", "-"], stdin=json.dumps(host))
        cli(here, "apply", "--force", "-f", "-", given=json.dumps(host))
    conf = gateway.path("/run/ovenbird/bird.conf")
    eventually_sync(lambda: secrets["BGP file"] in conf.read_text(), within_s=30)
    plant(here, "/etc/ovenbird/monitor-token", secrets["monitor"])
    plant(here, "/etc/ovenbird/backup-command", f"#!/bin/sh\necho {secrets['backup command']}; exit 1\n", "700")
    here.run(["ovenbird", "backup", "create"], timeout_s=60)
    eventually_sync(here.path("/var/lib/ovenbird/backup-command.out").exists, within_s=30)
    cli(here, "client", "add", "tools", "--from", "192.0.2.9", "--directory", "/run/tools")
    secrets["join token"] = join = json.loads(cli(here, "host", "add", "h9", "-o", "json"))["token"]
    secrets["login token"] = login = cli(here, "access", "add", "operator", "--role", "operate").split()[-1]
    secrets |= {"join secret": read_token(join).secret, "login secret": read_login(login).secret}
    for node, directory in ((here, KEYS), (gateway, KEYS), (here, "/run/tools")):
        for name in node.run(["sh", "-c", f"ls {directory}/*key*"]).checked().stdout.split():
            secrets[f"{node.name} {name}"] = node.run(["cat", name]).checked().stdout.splitlines()[1]
    return secrets


def read_routes(lab: Lab, here: Node) -> str:
    """Return the answers of all routes to a user who may only read."""
    token = read_login(cli(here, "access", "add", "reader", "--role", "read").split()[-1])
    address = lab.spec.cluster().host(here.name).address

    def get(path: str) -> str:
        bearer = f"Authorization: Bearer {token.name}:{token.secret}"
        words = ["curl", "-sS", "--max-time", "20", "--cacert", f"{KEYS}/ca.pem", "-H", bearer]
        return here.run([*words, f"https://{address}:6660{path}"], timeout_s=30).checked().stdout

    routes = [path for path, methods in json.loads(get("/v1/openapi.json"))["paths"].items() if "get" in methods]
    values = {"kind": "Host", "name": "g1", "router": "r", "id": "x"}
    paths = [path.format(**values) for path in routes if not path.endswith("/stream")]
    revisions = range(1, json.loads(get("/v1/objects"))["revision"] + 1)
    paths += ["/v1/clients/tools", "/v1/objects?kind=Host", *(f"/v1/history?revision={each}" for each in revisions)]
    return "\n".join(map(get, paths))


def test_no_secret_is_in_a_bundle_a_log_or_an_answer_to_a_reader(shared_lab: Lab) -> None:
    here = await_active(shared_lab)
    secrets = planted_secrets(shared_lab, here)
    texts = {"routes": read_routes(shared_lab, here), "events": cli(here, "events", "-o", "json")}
    assert "(hidden)" in texts["routes"]
    for node in shared_lab.nodes.values():
        cli(node, "bundle", "/run/bundle.tar.gz")
        with tarfile.open(node.path("/run/bundle.tar.gz")) as bundle:
            for entry in bundle:
                texts[f"{node.name} {entry.name}"] = bundle.extractfile(entry).read().decode(errors="replace")
        for log in node.path("/var/log").rglob("*.log"):
            texts[f"{node.name} {log}"] = log.read_text(errors="replace")
    assert any(name.endswith("bird.log") for name in texts)
    assert [(name, place) for name, secret in secrets.items() for place, text in texts.items() if secret in text] == []
