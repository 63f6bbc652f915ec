"""People who work with a cluster from their own machine: what they may do, and what they are told where they may not.

What tokens look like is tested in `tests/core/join`.
"""

from __future__ import annotations

import contextlib
import json
import os
import random
import socket
import ssl
import stat
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import replace
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from tests.faces.central import Central, describe
from tests.faces.command import PROGRAM, Done, ovenbird
from tests.faces.test_leaving import write_keys
from tests.waiting import eventually_sync

from ovenbird.api import auth, connections
from ovenbird.api.app import calls_of
from ovenbird.api.calls import Call, Permission
from ovenbird.api.hosts.join_endpoint import make_join_app
from ovenbird.api.monitors import Monitors
from ovenbird.api.outside import outside_app
from ovenbird.api.status import StatusReporter
from ovenbird.client.client import Client
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import JOIN_PORT, KEY_FILES
from ovenbird.pki.ca import CertificateAuthority
from ovenbird.pki.key_files import write_host
from ovenbird.pki.login_token import read_login

NETWORK = "kind: Network\nname: blue\nspec: {cidr: 192.168.1.0/24}\n"
NOBODY = f"127.{random.randint(1, 250)}.{random.randint(1, 250)}.9"
"""An address at which no central host answers."""


def answers(address: str) -> bool:
    with contextlib.suppress(ConnectionRefusedError), socket.create_connection((address, JOIN_PORT), timeout=10):
        return True
    return False


@pytest.fixture(scope="module")
def encrypted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Central]:
    """A central host that answers at its address, too."""
    directory, cluster = tmp_path_factory.mktemp("encrypted"), describe(1, name="blue")
    keys = write_keys(directory / "keys", CertificateAuthority.new("blue"), "c1", cluster.hosts[0].address)
    with Central(directory, cluster) as tier:
        tier.start_api(cluster=replace(cluster, tls=str(keys)))
        eventually_sync(lambda: answers(cluster.hosts[0].address), within_s=10)
        yield tier


@pytest.fixture
def desk(tmp_path: Path) -> Callable[..., Done]:
    """A machine without any part of a cluster."""

    def typed(*args: str, given: str = "", timeout_s: float = 60) -> Done:
        own = {"XDG_CONFIG_HOME": str(tmp_path)}
        return ovenbird(*args, given=given, env=own, timeout_s=timeout_s, sees_labs=False)

    return typed


def token(tier: Central, name: str, role: str, *more: str) -> str:
    printed = ovenbird("access", "add", name, "--role", role, *more, server=tier.socket())
    assert printed.status == 0, printed
    program, verb, word = printed.out.split()
    assert (program, verb) == ("ovenbird", "login")
    return word


@contextlib.contextmanager
def connected(tier: Central) -> Iterator[HTTPSConnection]:
    """Reach the central host over the network."""
    context = ssl.create_default_context(cafile=tier.directory / "keys" / KEY_FILES[0])
    address = tier.cluster.hosts[0].address
    with contextlib.closing(HTTPSConnection(address, JOIN_PORT, timeout=60, context=context)) as connection:
        yield connection


def asked(connection: HTTPSConnection, method: str, path: str, shown: str = "") -> int:
    """Ask with a token, and return the status."""
    connection.request(method, path, headers={"Authorization": f"Bearer {shown}"} if shown else {})
    response = connection.getresponse()
    response.read()
    return response.status


def every_call(tier: Central) -> list[Call]:
    service = ControllerService(tier.cluster, "c1")
    return calls_of(service, Monitors(service, StatusReporter(service, tier.layout("c1"))))


def test_every_call_names_who_may_make_it(running: Central) -> None:
    service: Any = ControllerService(running.cluster, "c1")
    calls = every_call(running)
    for route in (*calls, *make_join_app(service, lambda *_: service).routes):
        assert isinstance(route, Call), f"{route} is no Call: it names no right"
        assert isinstance(route.right, Permission)
    may_read = {each.path for each in calls if each.right is Permission.READ and each.methods != {"GET", "HEAD"}}
    assert may_read == {"/v1/wait"}, "whatever else is no GET changes something"
    assert len(outside_app(service, calls, Path("/nowhere")).routes) == len(calls) + 1


def test_over_the_network_each_call_is_for_those_with_its_right(
    encrypted: Central, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(auth, "REFUSAL_DELAY_S", 0)
    words = {role: read_login(token(encrypted, role, role)) for role in ("read", "operate")}
    reader, operator = (f"{each.name}:{each.secret}" for each in words.values())
    with connected(encrypted) as far:
        for call in every_call(encrypted):
            method, path = min(call.methods or ()), call.path.format(kind="Port", name="a", port="a", router="a")
            assert asked(far, method, path) == 401, path
            assert asked(far, method, path, "nobody:x") == 401, path
            if call.right in (Permission.OPERATE, Permission.CENTRAL):
                assert asked(far, method, path, reader) == 403, path
            if call.right is Permission.CENTRAL:
                assert asked(far, method, path, operator) == 403, path
        for path in ("/health/live", "/v1/schema"):
            assert [asked(far, "GET", path, shown) for shown in (reader, operator)] == [200, 200]
        assert asked(far, "DELETE", "/v1/attachments/none", operator) == 404, "it is looked for"


def test_somebody_works_from_their_own_machine(encrypted: Central, desk: Callable[..., Done], tmp_path: Path) -> None:
    word = token(encrypted, "anna", "operate", "--valid-days", "3")
    entered = desk("login", "-", given=f"{word[:40]}\n  {word[40:]}\n")
    assert (entered.status, entered.out) == (0, "anna may operate in cluster blue\n")
    secret = read_login(word).secret
    (file,) = tmp_path.glob("ovenbird/contexts/*.json")
    assert (file.name, stat.S_IMODE(file.stat().st_mode)) == ("blue.json", 0o600)
    assert desk("apply", "-f", "-", given=NETWORK).out == "Network/blue created\n"
    assert desk("--context", "blue", "get", "net", "-o", "json").json["objects"][0]["name"] == "blue"
    assert "blue *" in desk("context", "list").out
    assert desk("delete", "net/blue").status == 0

    told = [each for each in desk("events", "--since", "5m", "-o", "json").json["events"] if each["kind"] == "change"]
    address = encrypted.cluster.hosts[0].address
    texts = [(each["by"], each["text"]) for each in told[:3]]
    assert texts == [
        ("anna", "deleted Network/blue"),
        ("anna", "created Network/blue"),
        ("root", "gave anna access with the role operate"),
    ]
    assert told[0]["address"].startswith("127.")
    assert told[0]["revision"] == told[1]["revision"] + 1
    assert told[2]["address"] == ""
    assert secret not in json.dumps(told) + desk("access", "list", "-o", "json").out

    # One central host is off: the next one is asked, and is the first one from then on.
    stored = json.loads(file.read_text())
    file.write_text(json.dumps({**stored, "doors": [NOBODY, address]}))
    assert desk("get").status == 0
    assert json.loads(file.read_text())["doors"] == [address, NOBODY]
    file.write_text(json.dumps({**stored, "doors": [address, NOBODY], "mark": "earlier"}))
    assert desk("get").status == 0
    assert json.loads(file.read_text())["doors"] == [address], "it follows the cluster"

    assert ovenbird("access", "remove", "anna", server=encrypted.socket()).status == 0
    out = desk("get")
    assert out.status == 3
    assert "does not know the token of 'anna'" in out.err
    assert "`ovenbird access add anna --role ROLE` on a central host" in out.err
    assert desk("context", "remove", "blue").status == 0
    assert "ovenbird login" in desk("--context", "blue", "get").err


def test_a_reader_changes_nothing_and_is_told_so(encrypted: Central, desk: Callable[..., Done]) -> None:
    assert desk("login", token(encrypted, "bob", "read")).status == 0
    refused = desk("apply", "-f", "-", given=NETWORK + "#" * 3_000_000)
    assert refused.status == 3
    assert "bob may read, and this changes something; nothing was changed" in refused.err
    assert "--role operate" in refused.err
    assert Client([encrypted.socket()]).get("/v1/objects", query={"kind": "Network"})["objects"] == []
    central_only = desk("access", "add", "eve", "--role", "operate", "-o", "json")
    assert (central_only.status, central_only.json["error"]["code"]) == (3, "central_only")


def test_who_loses_access_does_not_get_what_they_wait_for(encrypted: Central) -> None:
    word = read_login(token(encrypted, "eve", "read"))
    with connected(encrypted) as connection:
        body = json.dumps({"revision": 999_999, "timeout_s": 3000})
        connection.request("POST", "/v1/wait", body, {"Authorization": f"Bearer eve:{word.secret}"})
        # The loop that answers sees this request first, and then the one that ends eve's access.
        assert ovenbird("access", "remove", "eve", server=encrypted.socket()).status == 0
        response = connection.getresponse()
        told = json.loads(response.read())["error"]
    assert (response.status, told["message"]) == (401, "the access of eve has just ended")


def test_one_who_asks_too_much_does_not_keep_others_out(encrypted: Central, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connections, "MAX_PER_ADDRESS", 1)
    with connected(encrypted) as first, connected(encrypted) as second:
        assert asked(first, "GET", "/health/live") == 401
        assert asked(second, "GET", "/health/live") == 503
        assert Client([encrypted.socket()]).get("/v1/schema"), "other ways are open"
        monkeypatch.setattr(auth.RateLimiter, "try_acquire", lambda *_: False)
        assert asked(first, "GET", "/health/live") == 429


def test_tokens_that_do_not_count(
    encrypted: Central, desk: Callable[..., Done], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(auth.RateLimiter, "try_acquire", lambda *_: True)
    word = token(encrypted, "dora", "read")
    told = read_login(word)
    for other, why in (
        (replace(told, secret="other"), "does not know the token of 'dora'"),
        (replace(told, authorities=("ab",)), "are not of this token's cluster"),
        (replace(told, doors=(NOBODY,)), "can this machine reach TCP port 6660"),
    ):
        done = desk("login", "-", given=other.text())
        assert why in done.err, done
        assert told.secret not in done.err
    (logged,) = (vars(each) for each in caplog.records if each.message == auth.ACCESS_REFUSED)
    assert (logged["by"], logged["address"][:4], logged["call"]) == ("dora", "127.", "/v1/context")
    assert desk("context", "list", "-o", "json").json == {"contexts": []}
    last = token(encrypted, "dora", "read")
    monkeypatch.setattr(auth, "now_s", lambda: 4_000_000_000)
    ended = desk("login", "-", given=last)
    assert (ended.status, "the access of dora ended on" in ended.err) == (3, True), ended


def test_a_stream_of_events_ends_with_the_access_of_who_reads_it(encrypted: Central) -> None:
    word = read_login(token(encrypted, "eve", "read"))
    with connected(encrypted) as far:
        far.request("GET", "/v1/events/stream", headers={"Authorization": f"Bearer eve:{word.secret}"})
        stream = far.getresponse()
        assert (stream.status, stream.readline()) == (200, b": events\n")
        assert ovenbird("access", "remove", "eve", server=encrypted.socket()).status == 0
        assert b"eve" not in stream.read(), "the connection's time limit would fail"


def test_a_browser_sees_the_page_by_the_token_of_who_types(
    encrypted: Central, desk: Callable[..., Done], tmp_path: Path
) -> None:
    word = token(encrypted, "fred", "read")
    assert desk("login", "-", given=word).status == 0
    told, own = tmp_path / "address", {"XDG_CONFIG_HOME": str(tmp_path), "PATH": os.environ["PATH"]}
    with (
        told.open("wb") as out,
        subprocess.Popen([*PROGRAM, "--context", "blue", "page"], stdout=out, env=own) as process,
    ):
        address = urlsplit(eventually_sync(lambda: told.read_text().strip(), within_s=20))
        with contextlib.closing(HTTPConnection("127.0.0.1", address.port or 0, timeout=30)) as near:
            near.request("GET", f"{address.path}v1/page")
            answer = near.getresponse()
            text = answer.read().decode()
        process.terminate()
    assert (answer.status, json.loads(text)["cluster"]) == (200, "blue")
    assert read_login(word).secret not in text


def test_another_authority_is_told_with_what_to_do(encrypted: Central, desk: Callable[..., Done]) -> None:
    assert desk("login", "-", given=token(encrypted, "carl", "operate")).status == 0
    keys, address = encrypted.directory / "keys", encrypted.cluster.hosts[0].address
    before = {name: (keys / name).read_text() for name in KEY_FILES}
    new = CertificateAuthority.new("blue")
    try:
        both = before[KEY_FILES[0]] + new.certificate
        write_host(keys, key=before[KEY_FILES[2]], certificate=before[KEY_FILES[1]], trusted=both)
        assert desk("get").status == 0
        write_keys(keys, new, "c1", address)
        assert desk("get").status == 0, "it has learnt of the new one while both counted"

        write_keys(keys, CertificateAuthority.new("blue"), "c1", address)
        done = desk("get")
        assert done.status == 69
        assert "its certificate is not of the authority that this context trusts" in done.err
        assert "`ovenbird access add carl --role operate` on a central host prints a new token" in done.err
        assert desk("login", "-", given=token(encrypted, "carl", "operate")).status == 0
        assert desk("get").status == 0
    finally:
        write_host(keys, key=before[KEY_FILES[2]], certificate=before[KEY_FILES[1]], trusted=before[KEY_FILES[0]])


def test_commands_of_a_host_say_that_they_are_none_of_a_context(desk: Callable[..., Done]) -> None:
    for command in (["recover"], ["lab", "up"]):
        done = desk("--context", "blue", *command)
        assert (done.status, "works on the machine on which it is typed" in done.err) == (2, True), done
    both = desk("--context", "blue", "--lab", "x", "get")
    assert (both.status, "name different clusters" in both.err) == (2, True)
