"""A request that exceeds an API limit gets an error naming the limit, and other clients are still served."""

import json
import socket

import pytest
from tests.interfaces.http.api_support import ask
from tests.waiting import eventually_sync

from ovenbird.api.http import boundary, connections
from ovenbird.client.client import Client
from ovenbird.model.errors import Unavailable, UserError
from ovenbird.model.limits import MAX_MANIFEST_BYTES, MAX_OBJECTS, MAX_REQUEST_BYTES


def connect(tier) -> socket.socket:
    found = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    found.settimeout(20)
    found.connect(str(tier.socket()))
    return found


def test_connection_over_the_limit_gets_an_error_naming_the_limit(tier, monkeypatch):
    monkeypatch.setattr(connections, "MAX_CONNECTIONS", 3)
    api = Client([tier.socket()])
    taken = [connect(tier) for _ in range(3)]

    def refused():
        with pytest.raises(Unavailable) as error:
            api.post("/v1/apply", {"documents": []})
        return error.value

    error = eventually_sync(refused, within_s=10)
    assert error.code == "too_many_connections"
    assert "3 connections" in error.message
    for one in taken:
        one.close()
    assert eventually_sync(lambda: api.get("/v1/schema"), within_s=10)


def test_connections_far_beyond_the_limit_are_closed(tier, monkeypatch):
    monkeypatch.setattr(connections, "MAX_CONNECTIONS", 1)
    monkeypatch.setattr(connections, "MAX_REFUSED", 1)
    taken = [connect(tier) for _ in range(3)]
    assert taken[-1].recv(1) == b""
    for one in taken:
        one.close()


def test_idle_connection_is_closed(tier, monkeypatch):
    monkeypatch.setattr(connections, "IDLE_TIMEOUT_S", 0.2)
    with connect(tier) as silent, connect(tier) as slow:
        slow.sendall(b"GET /v1/schema HT")
        assert silent.recv(1) == b""
        assert slow.recv(1) == b""


def test_concurrent_large_requests_are_limited(tier, monkeypatch):
    monkeypatch.setattr(boundary, "MAX_LARGE_REQUESTS", 1)
    api = Client([tier.socket()])
    comment = "#" * 2 * boundary.LARGE_BODY_BYTES
    body = json.dumps({"documents": [{"file": "a.yaml", "text": comment}]}).encode()
    head = f"POST /v1/apply HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\nConnection: close\r\n\r\n"
    with connect(tier) as first:
        first.sendall(head.encode() + body[:-10])
        with pytest.raises(Unavailable) as error:
            api.post("/v1/apply", json.loads(body))
        assert error.value.code == "too_many_great_requests"
        assert api.post("/v1/apply", {"documents": []})["changes"] == []
        first.sendall(body[-10:])
        assert first.recv(64).startswith(b"HTTP/1.1 200")
    assert eventually_sync(lambda: api.post("/v1/apply", json.loads(body)), within_s=10)["changes"] == []


def test_client_refuses_an_oversized_request(api):
    with pytest.raises(UserError, match="larger than 65 MiB"):
        api.post("/v1/delete", {"objects": [], "more": "#" * (MAX_REQUEST_BYTES + 1)})


def test_manifest_of_the_documented_size_is_accepted_although_json_doubles_it(api):
    text = ("#" + '"' * 1022 + "\n") * (MAX_MANIFEST_BYTES // 1024)
    assert api.post("/v1/apply", {"documents": [{"text": text}], "dry_run": True})["changes"] == []
    with pytest.raises(UserError, match="larger than 32 MiB"):
        api.post("/v1/apply", {"documents": [{"text": text}, {"text": "#"}], "dry_run": True})


@pytest.mark.parametrize(
    ("body", "status", "code"),
    [
        (b'{"documents": ' + b"[" * 100_000, 400, "bad_request"),
        (b'{"documents": [{"file": "\\ud800", "text": "kind: Nope\\nname: a"}]}', 422, "bad_input"),
        (b'{"objects": [{"kind": "Port", "name": "a\\ud800b"}]}', 404, "not_found"),
    ],
)
def test_malformed_json_is_a_client_error(tier, body, status, code):
    path = "/v1/delete" if b"objects" in body else "/v1/apply"
    got, answer = ask(tier.socket(), "POST", path, body)
    assert (got, answer["error"]["code"]) == (status, code)


def test_long_list_is_refused_for_its_length_or_its_first_items(api):
    with pytest.raises(UserError) as refused:
        api.post("/v1/delete", {"objects": [{"kind": "Port", "name": "p"}] * (MAX_OBJECTS + 1)})
    (problem,) = refused.value.problems
    assert "objects" in problem.message
    with pytest.raises(UserError) as refused:
        api.post("/v1/delete", {"objects": ["name"] * 100_000})
    assert refused.value.evidence.startswith("100 problems")


def test_backup_is_restored_although_it_is_larger_than_any_change(api):
    rows = {"Port_Binding": [{"logical_port": "p" * MAX_REQUEST_BYTES}]}
    assert api.post("/v1/restore", {"rows": {}, "southbound": rows, "dry_run": True})["changes"] == []
