"""What a join token, a host's certificate and a remote user can obtain, and the limits of the join endpoints."""

import json
import time
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from tests.interfaces.access.hosts_support import (
    certificate_request,
    certify_without_join_id,
    join_request,
    renewed,
    send,
)
from tests.interfaces.command import ovenbird
from tests.interfaces.joining import JoinableCluster, NewHost, joinable, refusal
from tests.waiting import eventually_sync

from ovenbird.api.hosts import join_limits, join_schemas
from ovenbird.api.http import boundary
from ovenbird.api.http.rate_limit import RateLimiter
from ovenbird.model.records.marks import JOIN_MARK
from ovenbird.pki import ca
from ovenbird.pki.ca import join_id_of, new_key, request
from ovenbird.pki.certificate_renewal import fetch_membership, renew_with_token
from ovenbird.pki.join_client import JoinClient
from ovenbird.pki.key_files import CA_KEY
from ovenbird.pki.tokens import Token, hash_secret, new_secret, read_login, read_token


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinableCluster]:
    with joinable(tmp_path_factory.mktemp("site")) as running:
        yield running


def witness_request(token: Token) -> dict[str, Any]:
    return {"host": token.host, "secret": token.secret, "address": "10.0.1.1", "authority": "a certificate"}


def requests_by_path(host: NewHost, token: Token) -> dict[str, dict[str, Any]]:
    return {
        "/v1/join": join_request(host, token),
        "/v1/certificate": certificate_request(host, token),
        "/v1/witness": witness_request(token),
        "/v1/leave": {},
    }


def expire(site: JoinableCluster, host: str) -> None:
    site.put("Invitation", host, expires_s=int(time.time()) - 1)


def printed_token(site: JoinableCluster, *words: str) -> Token:
    done = ovenbird("host", "add", *words, server=site.tier.socket())
    assert done.status == 0, done
    return read_token(done.out.split()[-1])


def test_a_token_serves_only_its_purpose(site: JoinableCluster) -> None:
    host = site.new_host()
    witness = printed_token(site, host.name, "--witness")
    assert refusal(site.post, "/v1/join", join_request(host, witness, "central")) == "token_purpose"
    edited = replace(witness, secret=witness.secret.replace("witness", "host", 1))
    assert refusal(host.join, edited) == "token_unknown"
    assert ovenbird("join", witness.text(), "-o", "json").json["error"]["code"] == "token_purpose"
    assert refusal(site.post, "/v1/witness", witness_request(witness)) == "no_backups", "the token itself is accepted"
    assert refusal(site.post, "/v1/witness", witness_request(site.token(host.name))) == "token_purpose"
    assert site.roles(host.name) is None
    central = site.new_host("c1")
    assert (
        refusal(site.post, "/v1/certificate", certificate_request(central, site.token("c1", witness=True)))
        == "token_purpose"
    )


def test_token_with_roles_grants_exactly_those_roles(site: JoinableCluster) -> None:
    host = site.new_host()
    token = printed_token(site, host.name, "--roles", "compute")
    assert refusal(host.join, token, "central", "compute") == "token_roles"
    assert site.post("/v1/join", join_request(host, token))["authority_key"] == ""
    assert site.roles(host.name) == ["compute"], "the second host would otherwise be central"
    central = site.new_host("c1")
    assert refusal(site.post, "/v1/certificate", certificate_request(central, site.token("c1", roles=["compute"]))) == (
        "token_roles"
    )
    for wrong in ({"roles": ["centrl"]}, {"roles": ["compute"], "witness": True}):
        assert refusal(site.api.post, "/v1/hosts/invite", {"host": "x", **wrong}) == "bad_input"


def test_repeated_join_changes_nothing_and_fails_once_the_token_expires(site: JoinableCluster) -> None:
    host = site.new_host()
    token = site.token(host.name)
    clashing = NewHost(site, host.name, site.address, host.layout)
    assert refusal(clashing.join, token) == "bad_input", "a refused join does not use up the token"
    first, revision = host.join(token, "compute"), site.api.get("/v1/objects")["revision"]
    assert host.join(token, "compute") == host.join(token) == first
    assert refusal(host.join, token, "central", "compute") == "token_used"
    assert refusal(NewHost(site, host.name, "10.0.2.1", host.layout).join, token) == "token_used"
    assert refusal(site.new_host(host.name).join, token) == "token_used"
    assert site.api.get("/v1/objects")["revision"] == revision
    assert not (host.layout.keys / CA_KEY).exists()
    expire(site, host.name)
    assert refusal(host.join, token) == "token_expired"
    assert refusal(renew_with_token, JoinClient(token), host.layout) == "token_expired"


def test_a_token_that_renewed_a_certificate_cannot_change_roles(site: JoinableCluster) -> None:
    host = site.new_host()
    host.join(site.token(host.name), "compute")
    token = site.token(host.name)
    assert renew_with_token(JoinClient(token), host.layout) == renew_with_token(JoinClient(token), host.layout)
    assert refusal(host.join, token, "central") == "token_used"


def test_join_token_is_deleted_once_the_host_has_reported(site: JoinableCluster) -> None:
    reinstalled, host = site.new_host(), site.new_host()
    tokens = {each: site.token(each.name) for each in (reinstalled, host)}
    for each, token in tokens.items():
        each.join(token, "compute")
    reinstalled.report(begins_s=1)  # the last heartbeat of its previous installation
    host.report()
    eventually_sync(lambda: host.name not in site.invited(), within_s=20)
    assert refusal(host.join, tokens[host]) == "token_used"
    assert reinstalled.join(tokens[reinstalled])


def test_a_token_of_an_older_version_works_until_it_expires(site: JoinableCluster) -> None:
    host = site.new_host()
    token = replace(site.token(host.name), secret=new_secret())
    site.put("Invitation", host.name, secret=hash_secret(token.secret))
    assert refusal(site.post, "/v1/witness", witness_request(token)) == "no_backups", "the token itself is accepted"
    assert host.join(token, "compute") == host.join(token)
    assert refusal(host.join, token, "central") == "token_used"
    expire(site, host.name)
    assert refusal(host.join, token) == "token_expired"


@pytest.mark.parametrize("is_older", [False, True])
def test_a_removed_host_is_not_renewed_when_its_name_is_reused(site: JoinableCluster, is_older: bool) -> None:
    old = site.new_host()
    cluster = old.join(site.token(old.name), "compute")
    assert renewed(old, cluster)
    if is_older:
        certify_without_join_id(old, age=timedelta(days=30))
    site.remove(old.name)
    assert refusal(renewed, old, cluster) == "host_left"
    new = site.new_host(old.name)
    cluster = new.join(site.token(new.name), "compute")
    assert refusal(renewed, old, cluster) == "host_left"
    assert refusal(site.post, "/v1/leave", {"force": True}, old.layout.keys) == "host_left"
    assert fetch_membership(cluster, old.name, old.layout.keys) == (True, None)
    assert renewed(new, cluster)
    assert renewed(new, cluster)
    assert fetch_membership(cluster, new.name, new.layout.keys) == (False, cluster)


def test_hosts_keep_renewing_after_lost_responses_and_older_versions(site: JoinableCluster) -> None:
    host = site.new_host()
    cluster = host.join(site.token(host.name), "compute")
    for _ in range(2):  # the responses are lost
        site.post("/v1/certificate", {"host": host.name, "request": request(new_key(), host.name)}, host.layout.keys)
    assert renewed(host, cluster)
    certify_without_join_id(host, age=-timedelta(minutes=1))  # by a central host that is not upgraded yet
    assert renewed(host, cluster)
    assert join_id_of((host.layout.keys / "host.pem").read_text())
    assert renewed(host, cluster)
    existing = site.new_host("n1")  # no join of it was recorded
    certify_without_join_id(existing, age=timedelta(days=300))
    assert renewed(existing, cluster)


def record_other_join(site: JoinableCluster, host: str, *, later_s: int) -> None:
    """Replace the record of a host's join with that of another token."""
    record = {"table": "Record", "where": [["key", "==", JOIN_MARK + host]]}
    (result,) = site.transact({"op": "select", **record})
    begins_s = json.loads(result["rows"][0]["value"])["begins_s"] + later_s
    other = json.dumps({"id": "other", "begins_s": begins_s})
    site.transact({"op": "update", **record, "row": {"value": other}})


def test_only_a_later_join_supersedes_a_host(site: JoinableCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    host = site.new_host()
    cluster = host.join(site.token(host.name), "compute")
    record_other_join(site, host.name, later_s=-60)  # as in a database from before the host's join
    monkeypatch.setattr(ca, "BACKDATE", ca.BACKDATE - timedelta(days=1))  # the signer's clock is ahead
    assert renewed(host, cluster)
    assert fetch_membership(cluster, host.name, host.layout.keys) == (False, cluster)
    record_other_join(site, host.name, later_s=120)
    assert refusal(renewed, host, cluster) == "host_left"


def test_a_host_that_signs_for_itself_keeps_its_join_id(site: JoinableCluster) -> None:
    host = site.new_host()
    cluster, file = host.join(site.token(host.name), "compute"), host.layout.keys / "host.pem"
    before = join_id_of(file.read_text())
    (host.layout.keys / CA_KEY).write_text(site.authority.key)
    assert renewed(host, cluster)
    assert join_id_of(file.read_text()) == before != ""
    host.join(site.token(host.name), "compute")
    assert not (host.layout.keys / CA_KEY).exists(), "left over from a time as a central host"


def test_the_last_host_with_the_ca_key_is_not_removed(site: JoinableCluster) -> None:
    host = site.new_host("n1")
    certify_without_join_id(host, age=timedelta(0))
    host.report(signs=True)
    key = site.tier.layout("c1").keys / CA_KEY
    aside = key.rename(key.with_suffix(".aside"))  # as if c1 had only just become central
    try:
        assert refusal(site.api.post, "/v1/hosts/remove", {"host": host.name}) == "last_ca_key"
    finally:
        aside.rename(key)


def test_remote_user_cannot_give_a_host_the_ca_key(site: JoinableCluster) -> None:
    login = read_login(site.api.post("/v1/access", {"name": "anna", "role": "operate"})["token"])
    host = site.new_host()
    host.join(site.token(host.name), "compute")

    def body(kind: str, name: str, spec: str) -> dict[str, Any]:
        return {
            "documents": [{"file": "f", "text": f"{{kind: {kind}, name: {name}, spec: {{{spec}}}}}"}],
            "force": True,
        }

    def remotely(*declared: str) -> tuple[int, str]:
        return send(site, "/v1/apply", body(*declared), f"anna:{login.secret}")

    central = ("Host", host.name, f"address: {host.address}, roles: [central, compute]")
    assert remotely(*central) == (403, "central_only")
    assert site.roles(host.name) == ["compute"]
    site.api.post("/v1/apply", body(*central))
    assert remotely("Host", host.name, f"address: {host.address}, roles: [central], zone: a") == (200, "")
    assert remotely("Host", host.name, "address: 10.0.3.1, roles: [central]") == (403, "central_only")
    assert remotely("Host", host.name, f"address: {host.address}, roles: [compute]") == (200, "")


@pytest.mark.parametrize("path", ["/v1/join", "/v1/certificate", "/v1/witness"])
def test_requests_are_small_and_names_are_checked_before_logging(
    site: JoinableCluster, path: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = site.new_host()
    token = replace(site.token(host.name), secret="wrong\ud800")
    body = requests_by_path(host, token)[path]
    monkeypatch.setattr(boundary, "MAX_LARGE_REQUESTS", 0)  # a request for a large-body slot would get 503
    monkeypatch.setattr(RateLimiter, "try_acquire", lambda *_: True)  # every refusal is logged
    for size in (join_schemas.MAX_BODY_BYTES, 2 * boundary.LARGE_BODY_BYTES):
        assert send(site, path, {**body, "extensions": {"padding": "x" * size}}) == (400, "bad_request")
    for name in ("x" * 50_000, "h1\nforged line"):
        assert send(site, path, {**body, "host": name}) == (400, "bad_request")
    assert send(site, path, body) == (409, "token_unknown")
    logged = [vars(record)["host"] for record in caplog.records if record.msg == join_limits.HOST_NOT_CERTIFIED]
    assert logged == [host.name]


def test_requests_and_log_lines_are_rate_limited_per_address(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(join_limits, "ADDRESS_RATE", 0.001)
    monkeypatch.setattr(join_limits, "ADDRESS_BURST", 8)
    monkeypatch.setattr(join_limits, "LOG_RATE", 0.001)
    with joinable(tmp_path) as site:
        host = site.new_host()
        token = replace(site.token(host.name), secret="wrong")
        requests = list(requests_by_path(host, token).items())
        assert [send(site, path, body)[0] for path, body in 3 * requests] == 8 * [409] + 4 * [429]
    assert [record.msg for record in caplog.records].count(join_limits.HOST_NOT_CERTIFIED) == join_limits.LOG_BURST


def test_cluster_configuration_is_readable_only_by_root(site: JoinableCluster) -> None:
    host = site.new_host()
    host.join(site.token(host.name), "compute")
    assert host.layout.cached_cluster_file.stat().st_mode & 0o777 == 0o600
    renew_with_token(JoinClient(site.token(host.name)), host.layout)
    assert host.layout.cached_cluster_file.stat().st_mode & 0o777 == 0o600
