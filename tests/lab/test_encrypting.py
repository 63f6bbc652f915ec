"""Enabling TLS on a running cluster that is configured by a file and uses plain TCP."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from itertools import takewhile
from threading import Event

import pytest
from tests.lab.test_certificates import pinging
from tests.lab.test_joining import OVENBIRD, asked, ovenbird
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.errors import Timeout, Unavailable
from ovenbird_lab.lab.lab import Lab, remove
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import parse

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

LONGEST_S = 15.0
"""How long a write may be delayed while a database member or an API server restarts."""


@pytest.fixture
def plain() -> Iterator[Lab]:
    """Three central hosts, two of them with workloads, and one compute host. The databases use plain TCP."""
    name = f"plain-{os.getpid()}"
    both = ["central", "compute"]
    roles = {"c1": both, "c2": both, "c3": ["central"], "n1": ["compute"]}
    nodes = [{"name": node, "roles": each} for node, each in roles.items()]
    try:
        lab = Lab.create(replace(parse({"name": name, "nodes": nodes}), encrypted=False))
        wait_ready(lab, timeout_s=60, progress=lambda _line: None)
        yield lab
    finally:
        remove(name)


@contextmanager
def changing(lab: Lab) -> Iterator[None]:
    """Declare networks continuously, and check that no write is lost or delayed for long."""
    api = Client([lab.node(name).path("/run/ovenbird/api.sock") for name in ("c1", "c2", "c3")])
    written, over = list[str](), Event()

    def write() -> None:
        while not over.wait(0.1):
            name, began_s = f"during{len(written)}", time.monotonic()
            text = f"{{kind: Network, name: {name}, spec: {{cidr: 192.168.2.0/24}}}}"
            body = {"documents": [{"file": "test", "text": text}], "dry_run": False}
            while not tried(api, body):
                assert time.monotonic() - began_s < LONGEST_S
            written.append(name)

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            yield
        finally:
            over.set()
        writing.result()
    there = {one["name"] for one in api.get("/v1/objects", query={"kind": "Network"})["objects"]}
    assert len(written) > 50
    assert there >= set(written)


def tried(api: Client, body: dict) -> bool:
    """Apply a manifest and return whether an API server accepted it. Repeating it is harmless."""
    try:
        api.post("/v1/apply", body, timeout_s=LONGEST_S)
    except (Unavailable, Timeout):
        return False
    return True


def protocols(lab: Lab) -> dict[str, set[str]]:
    """Return the protocols that the members of each database currently use."""
    databases = asked(lab.node("c1"), "host", "list")["databases"]
    return {name: {one["address"].split(":")[0] for one in each["members"]} for name, each in databases.items()}


def test_plain_tcp_cluster_is_encrypted_while_running(plain: Lab) -> None:
    first, compute = plain.node("c1"), plain.node("n1")
    output = ovenbird(first, "cert", "encrypt", "--dry-run").stderr
    assert "4 hosts would get certificates, and 3 central hosts" in output
    with pinging(plain, "c2"), changing(plain):
        # After an interruption, the operator runs the same command again.
        with first.popen([OVENBIRD, "cert", "encrypt"], stderr=subprocess.PIPE, text=True) as begun:
            assert begun.stderr is not None
            output = iter(begun.stderr.readline, "")
            lines = [*takewhile(lambda line: "database servers restarted with TLS keys" not in line, output)]
            assert begun.poll() is None, lines
            begun.kill()
        assert protocols(plain) == {name: {"tcp"} for name in ("nb", "sb", "ovenbird")}
        plain.power_off("n1")
        done = first.run([OVENBIRD, "cert", "encrypt"], timeout_s=120).checked(subject="encrypt")
    assert "all databases now accept only TLS" in done.stderr
    assert protocols(plain) == {name: {"ssl"} for name in ("nb", "sb", "ovenbird")}
    assert not first.run(["ovsdb-client", "--timeout=5", "list-dbs", "tcp:10.99.0.2:6642"]).ok

    # A host that was down during the conversion finds the databases, even if a cluster file has been put back.
    plain.power_on("n1")
    signed = {"c1": True, "c2": True, "c3": True, "n1": False}
    eventually_sync(lambda: is_signed(plain, signed), within_s=30, every_s=0.5)
    assert compute.path("/etc/ovenbird/cluster.yaml").exists()


def is_signed(lab: Lab, signs: dict[str, bool]) -> bool:
    """Whether all hosts report certificates from the cluster's CA. API servers may be restarting in the meantime."""
    status, listed = (ovenbird(lab.node("c1"), *words, "-o", "json") for words in (("status",), ("cert", "list")))
    if not status.ok or not listed.ok:
        return False
    found = json.loads(listed.stdout)["certificates"]
    assert {one["issuer"] for one in found} == {f"Ovenbird cluster {lab.name}"}
    return {one["host"]: one["signs"] for one in found} == signs
