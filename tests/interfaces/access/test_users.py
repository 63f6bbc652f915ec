"""Remote users: their permissions, and the errors that they get without them.

The token format is tested in `tests/core/pki`.
"""

import contextlib
import json
import os
import random
import re
import socket
import stat
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from tests.interfaces.access.users_support import asked, connected, every_call, token
from tests.interfaces.central import Central
from tests.interfaces.command import PROGRAM, Done, ovenbird
from tests.interfaces.joining import write_keys
from tests.waiting import eventually_sync

from ovenbird.api.hosts.join import make_join_app
from ovenbird.api.http import auth, connections
from ovenbird.api.http.calls import Call, Permission
from ovenbird.api.remote_app import make_remote_app
from ovenbird.client.client import Client
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import JOIN_PORT, KEY_FILES
from ovenbird.pki.ca import CertificateAuthority
from ovenbird.pki.key_files import write_host
from ovenbird.pki.tokens import read_login

NETWORK = "kind: Network\nname: blue\nspec: {cidr: 192.168.1.0/24}\n"
UNUSED = f"127.{random.randint(1, 250)}.{random.randint(1, 250)}.9"
"""An address where no central host listens."""


def test_every_endpoint_names_its_permission(running: Central) -> None:
    service: Any = ControllerService(running.cluster, "c1")
    calls = every_call(running)
    for route in (*calls, *make_join_app(service, lambda *_: service).routes):
        assert isinstance(route, Call), f"{route} is not a Call, so it names no permission"
        assert isinstance(route.right, Permission)
    may_read = {each.path for each in calls if each.right is Permission.READ and each.methods != {"GET", "HEAD"}}
    assert may_read == {"/v1/wait"}, "every other endpoint that is not a GET changes something"
    assert len(make_remote_app(service, calls, Path("/nowhere")).routes) == len(calls) + 1


def test_each_endpoint_enforces_its_permission_over_the_network(
    encrypted: Central, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(auth, "REFUSAL_DELAY_S", 0)
    words = {role: read_login(token(encrypted, role, role)) for role in ("read", "operate")}
    reader, operator = (f"{each.name}:{each.secret}" for each in words.values())
    with connected(encrypted) as remote:
        for call in every_call(encrypted):
            method, path = min(call.methods or ()), re.sub(r"{\w+}", "1", call.path)
            assert asked(remote, method, path) == 401, path
            assert asked(remote, method, path, "nobody:x") == 401, path
            if call.right in (Permission.OPERATE, Permission.CENTRAL):
                assert asked(remote, method, path, reader) == 403, path
            if call.right is Permission.CENTRAL:
                assert asked(remote, method, path, operator) == 403, path
        for path in ("/health/live", "/v1/schema"):
            assert [asked(remote, "GET", path, shown) for shown in (reader, operator)] == [200, 200]
        assert asked(remote, "DELETE", "/v1/attachments/none", operator) == 404, "the request is authorized"


def test_user_logs_in_and_works_remotely(encrypted: Central, workstation: Callable[..., Done], tmp_path: Path) -> None:
    word = token(encrypted, "anna", "operate", "--valid-days", "3")
    entered = workstation("login", "-", given=f"{word[:40]}\n  {word[40:]}\n")
    assert (entered.status, entered.out) == (0, "logged in to cluster blue as anna with role operate\n")
    secret = read_login(word).secret
    (file,) = tmp_path.glob("ovenbird/contexts/*.json")
    assert (file.name, stat.S_IMODE(file.stat().st_mode)) == ("blue.json", 0o600)
    assert workstation("apply", "-f", "-", given=NETWORK).out == "Network/blue created\n"
    assert workstation("--context", "blue", "get", "net", "-o", "json").json["objects"][0]["name"] == "blue"
    assert "blue *" in workstation("context", "list").out
    assert workstation("delete", "net/blue").status == 0

    received = [
        each for each in workstation("events", "--since", "5m", "-o", "json").json["events"] if each["kind"] == "change"
    ]
    address = encrypted.cluster.hosts[0].address
    texts = [(each["by"], each["text"]) for each in received[:3]]
    assert texts == [
        ("anna", "deleted Network/blue"),
        ("anna", "created Network/blue"),
        ("root", "granted anna access with the role operate"),
    ]
    assert received[0]["address"].startswith("127.")
    assert received[0]["revision"] == received[1]["revision"] + 1
    assert received[2]["address"] == ""
    assert secret not in json.dumps(received) + workstation("access", "list", "-o", "json").out

    # One central host is down: the client uses the next one, and prefers it from then on.
    stored = json.loads(file.read_text())
    file.write_text(json.dumps({**stored, "doors": [UNUSED, address]}))
    assert workstation("get").status == 0
    assert json.loads(file.read_text())["doors"] == [address, UNUSED]
    file.write_text(json.dumps({**stored, "doors": [address, UNUSED], "mark": "earlier"}))
    assert workstation("get").status == 0
    assert json.loads(file.read_text())["doors"] == [address], "the context is updated from the cluster"

    assert ovenbird("access", "remove", "anna", server=encrypted.socket()).status == 0
    out = workstation("get")
    assert out.status == 3
    assert "the login token of 'anna' is not valid" in out.err
    assert "`ovenbird access add anna --role ROLE` on a central host" in out.err
    assert workstation("context", "remove", "blue").status == 0
    assert "ovenbird login" in workstation("--context", "blue", "get").err


def test_remote_command_waits_for_an_agent_that_restarts(
    encrypted: Central, workstation: Callable[..., Done], tmp_path: Path
) -> None:
    assert workstation("login", "-", given=token(encrypted, "dora", "read")).status == 0
    (file,) = tmp_path.glob("ovenbird/contexts/*.json")
    stored = json.loads(file.read_text())
    file.write_text(json.dumps({**stored, "doors": [*stored["doors"], UNUSED]}))
    encrypted.stop_api()
    with ThreadPoolExecutor() as pool:
        try:
            with socket.create_server((UNUSED, JOIN_PORT)) as second_host:
                second_host.settimeout(30)
                running = pool.submit(workstation, "get")
                second_host.accept()[0].close()  # the first host has refused the connection by now
        finally:
            encrypted.start_api(cluster=replace(encrypted.cluster, tls=str(encrypted.directory / "keys")))
        assert running.result().status == 0, running.result()


def test_read_only_user_cannot_change_anything(encrypted: Central, workstation: Callable[..., Done]) -> None:
    assert workstation("login", token(encrypted, "bob", "read")).status == 0
    refused = workstation("apply", "-f", "-", given=NETWORK + "#" * 3_000_000)
    assert refused.status == 3
    assert "bob has read-only access; nothing was changed" in refused.err
    assert "--role operate" in refused.err
    assert Client([encrypted.socket()]).get("/v1/objects", query={"kind": "Network"})["objects"] == []
    central_only = workstation("access", "add", "eve", "--role", "operate", "-o", "json")
    assert (central_only.status, central_only.json["error"]["code"]) == (3, "central_only")


def test_revoked_user_does_not_get_a_pending_response(encrypted: Central) -> None:
    word = read_login(token(encrypted, "eve", "read"))
    with connected(encrypted) as connection:
        body = json.dumps({"revision": 999_999, "timeout_s": 3000})
        connection.request("POST", "/v1/wait", body, {"Authorization": f"Bearer eve:{word.secret}"})
        # The server's event loop sees this request before the one that revokes the access.
        assert ovenbird("access", "remove", "eve", server=encrypted.socket()).status == 0
        response = connection.getresponse()
        received = json.loads(response.read())["error"]
    assert (response.status, received["message"]) == (
        401,
        "the access of eve expired or was revoked during the request",
    )


def test_client_over_its_limits_does_not_block_others(encrypted: Central, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connections, "MAX_PER_ADDRESS", 1)
    with connected(encrypted) as first, connected(encrypted) as second:
        assert asked(first, "GET", "/health/live") == 401
        assert asked(second, "GET", "/health/live") == 503
        assert Client([encrypted.socket()]).get("/v1/schema"), "the local socket still works"
        monkeypatch.setattr(auth.RateLimiter, "try_acquire", lambda *_: False)
        assert asked(first, "GET", "/health/live") == 429


def test_invalid_login_tokens_are_refused(
    encrypted: Central,
    workstation: Callable[..., Done],
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(auth.RateLimiter, "try_acquire", lambda *_: True)
    word = token(encrypted, "dora", "read")
    received = read_login(word)
    for other, why in (
        (replace(received, secret="other"), "the login token of 'dora' is not valid"),
        (replace(received, authorities=("ab",)), "belong to another cluster"),
        (replace(received, doors=(UNUSED,)), "this machine can reach TCP port 6660"),
    ):
        done = workstation("login", "-", given=other.text())
        assert why in done.err, done
        assert received.secret not in done.err
    (logged,) = (vars(each) for each in caplog.records if each.message == auth.ACCESS_REFUSED)
    assert (logged["by"], logged["address"][:4], logged["call"]) == ("dora", "127.", "/v1/context")
    assert workstation("context", "list", "-o", "json").json == {"contexts": []}
    last = token(encrypted, "dora", "read")
    monkeypatch.setattr(auth, "now_s", lambda: 4_000_000_000)
    ended = workstation("login", "-", given=last)
    assert (ended.status, "the login token of dora expired on" in ended.err) == (3, True), ended


def test_event_stream_ends_when_access_is_revoked(encrypted: Central) -> None:
    word = read_login(token(encrypted, "eve", "read"))
    with connected(encrypted) as remote:
        remote.request("GET", "/v1/events/stream", headers={"Authorization": f"Bearer eve:{word.secret}"})
        stream = remote.getresponse()
        assert (stream.status, stream.readline()) == (200, b": events\n")
        assert ovenbird("access", "remove", "eve", server=encrypted.socket()).status == 0
        assert b"eve" not in stream.read(), "the stream ends before the connection times out"


def test_web_ui_uses_the_login_token_without_exposing_it(
    encrypted: Central, workstation: Callable[..., Done], tmp_path: Path
) -> None:
    word = token(encrypted, "fred", "read")
    assert workstation("login", "-", given=word).status == 0
    received, own = tmp_path / "address", {"XDG_CONFIG_HOME": str(tmp_path), "PATH": os.environ["PATH"]}
    with (
        received.open("wb") as out,
        subprocess.Popen([*PROGRAM, "--context", "blue", "ui"], stdout=out, env=own) as process,
    ):
        address = urlsplit(eventually_sync(lambda: received.read_text().strip(), within_s=20))
        with contextlib.closing(HTTPConnection("127.0.0.1", address.port or 0, timeout=30)) as near:
            near.request("GET", f"{address.path}v1/page")
            answer = near.getresponse()
            text = answer.read().decode()
        process.terminate()
    assert (answer.status, json.loads(text)["cluster"]) == (200, "blue")
    assert read_login(word).secret not in text


@pytest.mark.long
def test_context_follows_a_ca_rotation_and_reports_an_unknown_ca(
    encrypted: Central, workstation: Callable[..., Done]
) -> None:
    assert workstation("login", "-", given=token(encrypted, "carl", "operate")).status == 0
    keys, address = encrypted.directory / "keys", encrypted.cluster.hosts[0].address
    before = {name: (keys / name).read_text() for name in KEY_FILES}
    new = CertificateAuthority.new("blue")
    try:
        both = before[KEY_FILES[0]] + new.certificate
        write_host(keys, key=before[KEY_FILES[2]], certificate=before[KEY_FILES[1]], trusted=both)
        assert workstation("get").status == 0
        write_keys(keys, new, "c1", address)
        assert workstation("get").status == 0, "the context learned the new CA while both were trusted"

        write_keys(keys, CertificateAuthority.new("blue"), "c1", address)
        done = workstation("get")
        assert done.status == 69
        assert "its certificate was not issued by the CA that this context trusts" in done.err
        assert "`ovenbird access add carl --role operate` on a central host to get a new token" in done.err
        assert workstation("login", "-", given=token(encrypted, "carl", "operate")).status == 0
        assert workstation("get").status == 0
    finally:
        write_host(keys, key=before[KEY_FILES[2]], certificate=before[KEY_FILES[1]], trusted=before[KEY_FILES[0]])


def test_local_commands_are_refused_with_a_context(workstation: Callable[..., Done]) -> None:
    for command in (["db", "recover"], ["lab", "up"]):
        done = workstation("--context", "blue", *command)
        assert (done.status, "acts on the local machine" in done.err) == (2, True), done
    both = workstation("--context", "blue", "--lab", "x", "get")
    assert (both.status, "mutually exclusive" in both.err) == (2, True)
