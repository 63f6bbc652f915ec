"""The history of revisions on a real database: rollbacks, and the changes that `events` shows."""

import json
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.interfaces.central import Central
from tests.interfaces.command import Done, ovenbird

from ovenbird.client.client import Client
from ovenbird.model.errors import Refused, UserError


def manifest(kind: str, name: str, spec: dict[str, Any]) -> dict[str, Any]:
    return {"kind": kind, "name": name, "spec": {key: value for key, value in spec.items() if value is not None}}


def balancer(*targets: str) -> dict[str, Any]:
    listener = {"port": 80, "targets": [{"port": each} for each in targets]}
    return manifest("LoadBalancer", "a", {"network": "out", "health_check": {}, "ports": [listener]})


SITE = [
    manifest("ExternalNetwork", "out", {"physnet": "ext", "cidr": "172.16.0.0/28", "gateway": "172.16.0.14"}),
    manifest("Router", "a", {"external": {"network": "out"}}),
    manifest("SecurityGroup", "a", {"in": [{"protocol": "icmp"}]}),
    manifest("Network", "a", {"cidr": "10.0.0.0/28", "router": "a", "security_groups": ["a"]}),
    manifest("Network", "b", {"cidr": "10.0.1.0/28", "router": "a"}),
    manifest("Port", "a", {"network": "a"}),
    manifest("Port", "b", {"network": "a"}),
    manifest("FloatingIP", "a", {"network": "out", "port": "b"}),
    balancer("b"),
]
NAMES, PORTS = st.sampled_from("ab"), st.sampled_from("abcd")
MACS = st.sampled_from([None, None, "0a:00:00:00:00:01"])


def manifests(kind: str, names: st.SearchStrategy[str], **fields: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.builds(manifest, st.just(kind), names, st.fixed_dictionaries(fields))


EDITS = st.one_of(
    manifests("Port", PORTS, network=NAMES, mac=MACS, address=st.sampled_from([None, None, "10.0.0.2", "10.0.0.3"])),
    manifests("Network", NAMES, cidr=st.sampled_from([f"10.0.{n}.0/28" for n in range(4)]), router=st.just("a")),
    manifests("FloatingIP", NAMES, network=st.just("out"), port=PORTS),
    manifests(
        "Router", NAMES, external=st.sampled_from([{"network": "out"}, {"network": "out", "address": "172.16.0.9"}])
    ),
    manifests("SecurityGroup", NAMES, out=st.sampled_from([None, "none"])),
    st.lists(PORTS, min_size=1, max_size=2, unique=True).map(lambda ports: balancer(*ports)),
)
STEPS = st.one_of(
    st.tuples(st.just("apply"), st.lists(EDITS, min_size=1, max_size=2) | st.just(SITE)),
    st.tuples(st.just("delete"), st.sampled_from([f"{each['kind']}/{each['name']}" for each in SITE])),
    st.tuples(st.just("attach"), PORTS),
    st.tuples(st.just("rollback"), st.integers(0, 20)),
)


def apply(api: Client, *documents: dict[str, Any]) -> dict[str, Any]:
    return api.post("/v1/apply", {"documents": [{"text": json.dumps(documents)}], "force": True})


def delete(api: Client, *names: str) -> dict[str, Any]:
    objects = [dict(zip(("kind", "name"), name.split("/"), strict=True)) for name in names]
    return api.post("/v1/delete", {"objects": objects, "detach": True})


def roll_back(api: Client, revision: int) -> dict[str, Any]:
    return api.post("/v1/rollback", {"revision": revision, "force": True})


def attach(api: Client, port: str, **spec: str) -> None:
    api.post("/v1/attachments", {"port": port, "node": "n1", "spec": spec, "force": True})


def declared(api: Client) -> dict[str, Any]:
    return {
        f"{each['kind']}/{each['name']}": (each["spec"], each["assigned"]) for each in api.get("/v1/objects")["objects"]
    }


def attached(api: Client) -> dict[str, Any]:
    return {each["port"]: (each["node"], each["spec"]) for each in api.get("/v1/attachments")["attachments"]}


def current(api: Client) -> int:
    return int(api.get("/v1/objects", query={"kind": "Router"})["revision"])


def with_users(api: Client, name: str) -> set[str]:
    return {name}.union(*(with_users(api, user) for user in api.get(f"/v1/objects/{name}")["used_by"]))


def run(tier: Central, *words: str | int) -> Done:
    return ovenbird(*map(str, words), server=tier.socket())


@settings(max_examples=20)
@given(steps=st.lists(STEPS, min_size=3, max_size=10), order=st.randoms(use_true_random=False))
@pytest.mark.long
def test_rollback_to_any_revision_gives_the_state_at_that_revision(running: Central, steps, order) -> None:
    api = Client([running.socket()])
    states: dict[int, dict[str, Any]] = {delete(api, *declared(api))["revision"]: {}}
    apply(api, *SITE)
    states[current(api)] = declared(api)
    for verb, what in steps:
        with suppress(UserError, Refused):
            if verb == "apply":
                apply(api, *what)
            elif verb == "attach":
                attach(api, what)
        if verb == "delete" and what in declared(api):
            before, names = attached(api), with_users(api, what)
            roll_back(api, delete(api, *names)["rollback_to"])
            assert attached(api) == before
            delete(api, *names)
        elif verb == "rollback":
            roll_back(api, sorted(states)[what % len(states)])
        states[current(api)] = declared(api)
    for revision in order.sample(sorted(states), len(states)):
        before, now = current(api), declared(api)
        after = roll_back(api, revision)["revision"]
        assert declared(api) == states[revision]
        assert after == before + (now != states[revision])
        if after > before:
            shown = api.get("/v1/history", query={"revision": str(after)})["changes"]
            differing = {name for name in {*now, *states[revision]} if now.get(name) != states[revision].get(name)}
            assert {f"{each['kind']}/{each['name']}" for each in shown} == differing


def test_the_printed_commands_undo_a_delete_and_then_the_rollback(tier: Central, api: Client) -> None:
    apply(api, *SITE)
    attach(api, "a", type="interface", interface="tap0")
    before = declared(api), attached(api)
    deleted = run(tier, "delete", *declared(api), "--detach")
    assert (declared(api), attached(api)) == ({}, {})
    undo = deleted.err.rpartition("to undo: ovenbird ")[2].split()

    preview = run(tier, *undo, "--dry-run")
    assert ("+ Port/a" in preview.out, "Port/a attached to n1 (dry run)" in preview.out) == (True, True), preview
    assert declared(api) == {}
    redo = run(tier, *undo).err.rpartition("to undo: ovenbird ")[2].split()
    assert (declared(api), attached(api)) == before
    (rollback,) = run(tier, "events", "--revision", current(api), "-o", "json").json["events"]
    assert rollback["text"].startswith(f"rolled back to revision {undo[1]}: created")

    refused = run(tier, *redo, "-o", "json")
    assert (refused.status, refused.json["error"]["code"]) == (3, "cuts_off_workloads")
    assert (declared(api), attached(api)) == before
    assert run(tier, *redo, "--force", "-o", "json").json["detached"] == [{"port": "a", "node": "n1"}]
    assert (declared(api), attached(api)) == ({}, {})


def test_only_deleted_ports_are_attached_again(api: Client) -> None:
    ports = [manifest("Port", name, {"network": "a"}) for name in ("deleted", "detached", "recreated")]
    start = apply(api, manifest("Network", "a", {"cidr": "10.0.0.0/28"}), *ports)["revision"]
    before = declared(api)
    for port in ("deleted", "detached", "recreated"):
        for address in ("dhcp", "static"):
            attach(api, port, address=address)
            api.delete(f"/v1/attachments/{port}")
    delete(api, "Port/deleted", "Port/recreated")
    apply(api, ports[2])
    assert declared(api)["Port/recreated"] != before["Port/recreated"], "it has another address now"
    roll_back(api, start)
    assert declared(api) == before
    assert attached(api) == dict.fromkeys(("deleted", "recreated"), ("n1", {"address": "static"}))


def test_events_show_the_old_and_new_values_of_a_revision(tier: Central, api: Client) -> None:
    apply(api, *SITE)
    opened = apply(api, manifest("Network", "a", {"cidr": "10.0.0.0/28", "router": "a", "mtu": 1300}))["revision"]
    apply(api, manifest("Network", "a", {"cidr": "10.0.0.0/28", "router": "a", "mtu": 1280}))
    address = declared(api)["Port/a"][1]["address"]
    deleted = delete(api, "Port/a")["revision"]

    shown = run(tier, "events", "--revision", opened, "-o", "json").json
    assert [each["text"] for each in shown["events"]] == ["updated Network/a"]
    assert [each["fields"] for each in shown["changes"]] == [{"mtu": [None, 1300], "security_groups": [["a"], None]}]
    text = run(tier, "events", "--revision", deleted)
    assert (f"address: {address}" in text.out, f"ovenbird rollback {deleted - 1}" in text.err) == (True, True), text


def test_the_current_revision_changes_nothing_and_a_later_one_is_an_error(tier: Central, api: Client) -> None:
    revision = apply(api, *SITE)["revision"]
    done = run(tier, "rollback", revision)
    assert (done.status, current(api), f"ovenbird rollback {revision - 1}" in done.err) == (0, revision, True)
    for wrong, code in ((revision + 1, "not_found"), (2**70, "bad_request")):
        with pytest.raises(UserError) as error:
            roll_back(api, wrong)
        assert error.value.code == code
