"""The HTTP API over a real Unix socket and real databases: responses, errors, limits and the socket's lifecycle."""

import asyncio
import http.client
import json
import select
import signal
import socket
import stat
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.interfaces.http.api_support import NETWORK, ask, files, names, raw
from tests.waiting import eventually, eventually_sync

from ovenbird.api.http.boundary import http_status
from ovenbird.api.server import listen, serve
from ovenbird.client.client import Client, NotListening
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Bug, Degraded, Down, OvenbirdError, Refused, Timeout, Unavailable, UserError
from ovenbird.model.limits import MAX_REQUEST_BYTES
from ovenbird.model.manifests.schema import json_schema


def test_apply_creates_objects_and_reports_the_changes(api):
    before = api.get("/v1/objects")["revision"]
    answer = api.post("/v1/apply", {"documents": files(NETWORK)})
    assert answer["revision"] == before + 1
    assert [(one["kind"], one["name"], one["action"]) for one in answer["changes"]] == [
        ("Network", "blue", "create"),
        ("Port", "vm1", "create"),
    ]
    assert answer["changes"][1]["fields"]["address"] == [None, "192.168.1.11"]
    again = api.post("/v1/apply", {"documents": files(NETWORK)})
    assert {one["action"] for one in again["changes"]} == {"unchanged"}
    assert again["revision"] == before + 1


def test_dry_run_reports_the_same_changes_without_applying_them(api):
    planned = api.post("/v1/apply", {"documents": files(NETWORK), "dry_run": True})
    assert names(api) == set()
    done = api.post("/v1/apply", {"documents": files(NETWORK)})
    assert planned["changes"] == done["changes"]


def test_several_files_are_one_change(api):
    good, bad = NETWORK, "kind: Port\nname: lost\nspec: {network: nowhere}\n"
    with pytest.raises(UserError) as caught:
        api.post("/v1/apply", {"documents": files(good, bad)})
    assert [(problem.file, problem.name) for problem in caught.value.problems] == [("2.yaml", "lost")]
    assert names(api) == set()


def test_problems_of_all_files_are_reported_together(api):
    with pytest.raises(UserError) as caught:
        api.post("/v1/apply", {"documents": files("kind: Nope\nname: a\n", "kind: [", NETWORK)})
    assert {problem.file for problem in caught.value.problems} == {"1.yaml", "2.yaml"}


def test_objects_are_listed_by_kind_and_shown_with_their_users_and_rows(api):
    api.post("/v1/apply", {"documents": files(NETWORK)})
    ports = api.get("/v1/objects", query={"kind": "Port"})["objects"]
    assert [(one["name"], one["spec"]["network"], one["assigned"]["address"]) for one in ports] == [
        ("vm1", "blue", "192.168.1.11")
    ]
    described = eventually_sync(
        lambda: (one := api.get("/v1/objects/Network/blue"))["realised"]["nb"] and one, within_s=10
    )
    assert described["used_by"] == ["Port/vm1"]
    assert "Logical_Switch" in {row["table"] for row in described["rows"]}


def test_deleting_an_object_in_use_is_refused_and_names_its_users(api):
    api.post("/v1/apply", {"documents": files(NETWORK)})
    with pytest.raises(Refused) as caught:
        api.post("/v1/delete", {"objects": [{"kind": "Network", "name": "blue"}]})
    assert "Port/vm1" in caught.value.problems[0].message
    assert names(api) == {"Network/blue", "Port/vm1"}
    api.post("/v1/delete", {"documents": files(NETWORK)})
    assert names(api) == set()


def test_attachments_are_created_listed_and_deleted(api):
    api.post("/v1/apply", {"documents": files(NETWORK)})
    wanted = {"port": "vm1", "node": "n1", "spec": {"type": "namespace", "address": "dhcp"}}
    assert api.post("/v1/attachments", wanted)["node"] == "n1"
    assert [one["port"] for one in api.get("/v1/attachments")["attachments"]] == ["vm1"]
    with pytest.raises(Refused):
        api.post("/v1/attachments", {**wanted, "node": "g1"})
    with pytest.raises(Refused):
        api.post("/v1/delete", {"objects": [{"kind": "Port", "name": "vm1"}]})
    assert api.delete("/v1/attachments/vm1") == {}
    assert api.get("/v1/attachments")["attachments"] == []


def test_wait_times_out_and_names_the_lagging_component(api):
    """There is no northd here, so nothing is ever realised."""
    answer = api.post("/v1/wait", {"timeout_s": 0.3})
    assert answer["state"] == "lagging"
    assert "northd" in answer["detail"]


def test_the_schema_is_served(api):
    assert api.get("/v1/schema") == json_schema()


@pytest.mark.parametrize(
    ("request_line", "body", "status", "code"),
    [
        ("GET /v1/nothing", b"", 404, "not_found"),
        ("GET /v1/objects/Network/none", b"", 404, "not_found"),
        ("GET /v1/objects/Nope/none", b"", 422, "unknown_kind"),
        ("GET /v1/objects?kind=Nope", b"", 422, "unknown_kind"),
        ("DELETE /v1/attachments/none", b"", 404, "not_found"),
        ("DELETE /v1/objects", b"", 405, "bad_request"),
        ("POST /v1/apply", b"", 400, "bad_request"),
        ("POST /v1/apply", b"{", 400, "bad_request"),
        ("POST /v1/apply", b"[]", 400, "bad_request"),
        ("POST /v1/apply", b"{}", 400, "bad_request"),
        ("POST /v1/apply", b'{"documents": "text"}', 400, "bad_request"),
        ("POST /v1/apply", b'{"documents": ["text"]}', 400, "bad_request"),
        ("POST /v1/apply", b'{"documents": [], "dry_run": "no"}', 400, "bad_request"),
        ("POST /v1/apply", b'{"documents": [], "dry_run": 1}', 400, "bad_request"),
        ("POST /v1/apply", b'{"documents": [{"text": "kind: ["}]}', 422, "bad_input"),
        ("POST /v1/delete", b'{"objects": [{"kind": "Nope", "name": "a"}]}', 400, "bad_request"),
        ("POST /v1/delete", b'{"objects": [{"kind": "Port", "name": "a"}]}', 404, "not_found"),
        ("POST /v1/wait", b'{"timeout_s": -1}', 400, "bad_request"),
        ("POST /v1/wait", b'{"timeout_s": true}', 400, "bad_request"),
        ("POST /v1/wait", b'{"revision": "1"}', 400, "bad_request"),
        ("POST /v1/attachments", b'{"port": "a"}', 400, "bad_request"),
        ("POST /v1/attachments", b'{"port": "a", "node": "n1"}', 404, "not_found"),
    ],
)
def test_refusals_have_their_status_and_code(tier, request_line, body, status, code):
    got, answer = ask(tier.socket(), *request_line.split(), body)
    assert (got, answer["error"]["code"]) == (status, code)
    assert set(answer["error"]) == {"code", "message", "subject", "evidence", "hint", "exit_status", "problems"}


def test_oversized_request_is_refused_before_it_is_fully_read(tier):
    head = (
        f"POST /v1/apply HTTP/1.1\r\nHost: x\r\nContent-Length: {10 * MAX_REQUEST_BYTES}\r\nConnection: close\r\n\r\n"
    )
    status, answer = raw(tier.socket(), head.encode() + b"x" * (MAX_REQUEST_BYTES + 1))
    assert (status, answer["error"]["code"]) == (400, "bad_request")
    assert "MiB" in answer["error"]["message"]


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (UserError("x"), 422),
        (UserError("x", code="not_found"), 404),
        (UserError("x", code="bad_request"), 400),
        (Refused("x"), 409),
        (Degraded("x"), 503),
        (Down("x"), 503),
        (Unavailable("x"), 503),
        (Bug("x"), 500),
        (Timeout("x"), 504),
        (OvenbirdError("x"), 503),
    ],
)
def test_every_error_has_an_http_status(error, status):
    assert http_status(error) == status


def test_unexpected_exception_returns_an_id_that_is_logged(running, monkeypatch, caplog):
    async def broken(_self):
        raise ZeroDivisionError("secret detail")

    monkeypatch.setattr("ovenbird.api.status.status.StatusReporter.report", broken)
    status, answer = ask(running.socket(), "GET", "/v1/status")
    assert (status, answer["error"]["code"], answer["error"]["exit_status"]) == (500, "bug", 70)
    assert "secret detail" not in json.dumps(answer)
    number = answer["error"]["evidence"].removeprefix("id ")
    [record] = [record for record in caplog.records if number in record.getMessage()]
    assert record.exc_info is not None


def test_the_socket_is_for_its_owner_and_group_only(running):
    mode = running.socket().stat().st_mode
    assert stat.S_ISSOCK(mode)
    assert stat.S_IMODE(mode) == 0o660


def test_stale_socket_file_is_replaced_and_one_in_use_is_not(tmp_path):
    path = tmp_path / "api.sock"
    listen(path).close()
    assert path.exists()
    with listen(path), pytest.raises(Refused):
        listen(path)
    assert [entry.name for entry in tmp_path.iterdir()] == ["api.sock"]


def test_api_stops_and_restarts_with_its_agent(running):
    running.stop_api()
    assert not running.socket().exists()
    with pytest.raises(Unavailable):
        Client([running.socket()]).get("/v1/objects")
    running.start_api()
    assert "revision" in Client([running.socket()]).get("/v1/objects")


def test_request_is_served_if_the_api_begins_to_stop_right_after_the_connection(running):
    with socket.socket(socket.AF_UNIX) as connection, ThreadPoolExecutor() as pool:
        connection.connect(str(running.socket()))
        assert ask(running.socket(), "GET", "/v1/schema")[0] == 200, "so the first connection has been accepted too"
        stopping = pool.submit(running.stop_api)
        try:
            eventually_sync(lambda: not is_served(running.socket()), within_s=5, every_s=0.01)
            connection.sendall(b"GET /v1/schema HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            assert http.client.HTTPResponse(connection).fp.readline().startswith(b"HTTP/1.1 200")
        finally:
            connection.close()
            stopping.result()
            running.start_api()


def is_served(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(str(path)) == 0


def test_change_is_sent_to_the_next_server_if_a_stopping_one_has_not_read_it(tier, tmp_path):
    with listen(tmp_path / "stops.sock") as listener, ThreadPoolExecutor() as pool:
        api = Client([tmp_path / "stops.sock", tier.socket()])
        applied = pool.submit(api.post, "/v1/apply", {"documents": files(NETWORK)})
        assert select.select([listener], [], [], 30)[0]
        listener.close()
        assert len(applied.result()["changes"]) == 2


def test_change_is_not_sent_again_if_a_server_has_read_it(tier, tmp_path):
    with listen(tmp_path / "dies.sock") as listener, ThreadPoolExecutor() as pool:
        api = Client([tmp_path / "dies.sock", tier.socket()])
        applied = pool.submit(api.post, "/v1/apply", {"documents": files(NETWORK)})
        with listener.accept()[0] as connection:
            received = b""
            while not received.endswith(b"]}"):
                received += connection.recv(4096)
        with pytest.raises(Timeout):
            applied.result()
    assert "Network/blue" not in names(Client([tier.socket()]))


@pytest.mark.parametrize(("code", "is_restart"), [("store_unavailable", True), ("nb_unavailable", False)])
def test_stopped_agent_counts_as_a_restart_unless_another_has_a_lasting_error(tmp_path, code, is_restart):
    with socket.socket(socket.AF_UNIX) as stopped, listen(tmp_path / "up.sock") as up, ThreadPoolExecutor() as pool:
        stopped.bind(str(tmp_path / "stopped.sock"))
        asked = pool.submit(Client([tmp_path / "stopped.sock", tmp_path / "up.sock"]).get, "/v1/status")
        with up.accept()[0] as connection:
            connection.recv(4096)
            body = json.dumps({"error": Unavailable("no", code=code).to_json()})
            connection.sendall(f"HTTP/1.0 503 No\r\n\r\n{body}".encode())
        with pytest.raises(Unavailable) as raised:
            asked.result()
    assert (raised.value.code, isinstance(raised.value, NotListening)) == (code, is_restart)


async def test_serving_leaves_signals_to_the_agent(running, tmp_path):
    before = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
    path = tmp_path / "second.sock"
    async with ControllerService(running.cluster, "c1") as service:
        serving = asyncio.create_task(serve(service, socket_path=path, layout=running.layout("c1")))
        status, _ = await eventually(
            lambda: path.exists() and asyncio.to_thread(ask, path, "GET", "/v1/schema"), within_s=10
        )
        assert status == 200
        assert {number: signal.getsignal(number) for number in before} == before
        serving.cancel()
        with pytest.raises(asyncio.CancelledError):
            await serving
    assert not path.exists()


def test_manual_change_in_nb_is_reverted_and_reported_as_drift(api, tier):
    api.post("/v1/apply", {"documents": files(NETWORK)})
    nb = f"unix:{tier.layout('c1').database_run(Database.NB)}.sock"

    def nbctl(*words: str) -> str:
        command = ["ovn-nbctl", f"--db={nb}", *words]
        return subprocess.run(command, capture_output=True, text=True, timeout=10, check=True).stdout

    eventually_sync(lambda: "vm1" in nbctl("show"), within_s=10)
    nbctl("lsp-del", "vm1")
    [drift] = eventually_sync(lambda: (seen := api.get("/v1/status"))["drift"] and seen["drift"][-1:], within_s=10)
    assert "Port/vm1" in drift["detail"]
    assert "vm1" in nbctl("show")


def test_name_conflict_in_nb_is_reported_on_the_object(api, tier):
    """Another system's switch already has a port of that name, which is left untouched."""
    nb = f"unix:{tier.layout('c1').database_run(Database.NB)}.sock"
    nbctl = ["ovn-nbctl", f"--db={nb}"]
    add = [*nbctl, "ls-add", "foreign", "--", "lsp-add", "foreign", "vm1"]  # fails until an earlier test's vm1 is gone
    eventually_sync(lambda: subprocess.run(add, timeout=10, check=False).returncode == 0, within_s=10)
    try:
        api.post("/v1/apply", {"documents": files(NETWORK)})
        [problem] = eventually_sync(lambda: api.get("/v1/status")["problems"], within_s=10)
        assert problem["subject"] == "Port/vm1"
        described = api.get("/v1/objects/Port/vm1")
        assert described["realised"]["nb"] is False
        assert described["problems"][0]["detail"] == problem["detail"]
    finally:
        subprocess.run([*nbctl, "ls-del", "foreign"], timeout=10, check=True)
