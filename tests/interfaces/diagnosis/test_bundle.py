"""`ovenbird bundle`: the bundle can be read offline and contains none of this host's secrets."""

import json
import os
import subprocess
import tarfile
import zlib
from base64 import b85encode
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.interfaces.central import Central
from tests.interfaces.command import ovenbird

from ovenbird.agent.tasks.requests import packed_logs
from ovenbird.cli.diagnosis.bundle_contents import LOG_BYTES
from ovenbird.model.layout import Layout
from ovenbird.model.manifests.cluster_file import render_cluster
from ovenbird.model.records.bundle import MAX_PACKED_CHARS, MAX_UNPACKED_BYTES, unpack
from ovenbird.pki.tokens import LoginToken, Token

PASSWORD = 'it\'s "so" sécret'
MONITOR = "5f0c1e77b2ab4a3d"
JOIN = Token(cluster="c", host="h2", doors=("10.0.0.1",), authority="aa", secret="join-secret").text()
LOGIN = LoginToken(cluster="c", name="anna", doors=("10.0.0.1",), authorities=("aa",), secret="login-secret").text()


@pytest.fixture
def host(tier: Central) -> Iterator[Layout]:
    """A host with every kind of secret, each of which has also leaked into a log."""
    layout = tier.layout("c1")
    files = {
        layout.cluster_file: render_cluster(tier.cluster) + f"# {json.dumps({'password': PASSWORD})}\n",
        layout.node_file: "c1\n",
        layout.monitor_token: f"{MONITOR}\n",
        layout.keys / "host-key.pem": key(),
        layout.keys / "ca-key.pem": key(),
    }
    secrets = [text for path, text in files.items() if "key" in path.name or "token" in path.name]
    line = f"said {JOIN} and {LOGIN}, Authorization: Bearer anna:abcdef012345 {json.dumps({'password': PASSWORD})}\n"
    files[layout.ovn_log / "ovn-northd.log"] = "begins\n" + "x" * 99 + "\n" + line + "\n".join(secrets) + "ends\n"
    files[layout.backup_output] = f"AWS_SECRET_ACCESS_KEY={MONITOR[::-1]}\n"
    files[layout.ovn_log / "old.log"] = "first\n" + "long ago\n" * (LOG_BYTES // 9) + "last\n"
    for path, text in files.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    yield layout
    for path in files:
        path.unlink()


def key() -> str:
    made = ["openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256"]
    return subprocess.run(made, capture_output=True, text=True, check=True, timeout=10).stdout


def test_bundle_contains_state_and_logs_but_no_secrets(host: Layout, tmp_path: Path) -> None:
    file = tmp_path / "support.tar.gz"
    done = ovenbird("bundle", file, "--root", host.root)
    assert (done.status, done.out.strip(), file.stat().st_mode & 0o777) == (0, str(file), 0o600), done
    texts = content(file)
    assert not any(MONITOR[::-1] in text for text in texts.values())
    assert "cluster test, as seen from c1" in texts["status.txt"]
    assert json.loads(texts["cluster/status.json"])["observer"] == "c1"
    assert "Role: leader" in texts["databases/nb-cluster-status.txt"]
    manifest = json.loads(texts.pop("manifest.json"))
    assert manifest["files"].keys() == texts.keys()
    assert {name: entry["bytes"] for name, entry in manifest["files"].items()} == {
        name: len(text.encode()) for name, text in texts.items()
    }
    log = texts["logs/ovn-northd.log"]
    assert log.startswith("begins\n")
    assert log.endswith("ends\n")
    assert (texts["logs/old.log"][:9], texts["logs/old.log"][-5:]) == ("long ago\n", "last\n")
    assert secrets_of(host, "\n".join((*texts.values(), json.dumps(manifest)))) == []


def secrets_of(host: Layout, text: str) -> list[str]:
    """Return the host's secrets that appear in a text."""
    keys = [line for name in ("host", "ca") for line in (host.keys / f"{name}-key.pem").read_text().splitlines()[1:-1]]
    return [each for each in (*keys, MONITOR, JOIN, LOGIN, "abcdef012345", "cret", "so\\") if each in text]


def test_logs_sent_to_another_host_are_small_and_redacted(host: Layout) -> None:
    noise = host.ovs_log / "noise.log"
    noise.parent.mkdir(parents=True, exist_ok=True)
    noise.write_bytes(os.urandom(200_000).hex().encode() + b"\nthe end\n")
    try:
        packed = packed_logs(host, f"from the journal: {MONITOR}\n")
    finally:
        noise.unlink()
    logs = unpack(packed)
    assert len(packed) <= MAX_PACKED_CHARS
    assert (logs["journal.txt"], logs["noise.log"][-8:]) == ("from the journal: (hidden)\n", "the end\n")
    assert logs["old.log"].endswith("long ago\nlast\n")
    assert logs["ovn-northd.log"].endswith("ends\n")
    assert secrets_of(host, "\n".join(logs.values())) == []


def test_malformed_packed_logs_are_refused() -> None:
    for sent in (
        "no",
        "",
        b85encode(zlib.compress(b"[1]")).decode(),
        b85encode(zlib.compress(b"[" * 100_000)).decode(),
        b85encode(zlib.compress(b" " * 2 * MAX_UNPACKED_BYTES)).decode(),
    ):
        with pytest.raises(ValueError):
            unpack(sent)


def content(file: Path) -> dict[str, str]:
    with tarfile.open(file) as archive:
        return {
            entry.name.partition("/")[2]: archive.extractfile(entry).read().decode()  # type: ignore[union-attr]
            for entry in archive
        }


def test_commands_work_on_a_bundle(host: Layout, tmp_path: Path) -> None:
    file = tmp_path / "support.tar.gz"
    ovenbird("bundle", file, "--root", host.root)
    status = ovenbird("--bundle", file, "status")
    assert "cluster test, as seen from c1" in status.out
    for words in (
        ("check",),
        ("events", "--since", "1h"),
        ("get", "hosts"),
        ("graph", "-o", "svg"),
        ("host", "list"),
        ("db", "members"),
    ):
        done = ovenbird("--bundle", file, *words)
        assert (done.status in (0, 4), done.err) == (True, ""), done
    assert "read-only" in ovenbird("--bundle", file, "gateway", "drain", "g1").err
    assert "cannot be used with --bundle" in ovenbird("--bundle", file, "apply", "-f", "x").err
    assert "no new events" in ovenbird("--bundle", file, "events", "--follow").err
    assert "does not contain that information" in ovenbird("--bundle", file, "check", "--without", "c1").err
    (tmp_path / "other").write_text("no archive")
    assert "not a readable support bundle" in ovenbird("--bundle", tmp_path / "other", "status").err


def test_logs_are_collected_when_nothing_is_running(tmp_path: Path) -> None:
    log = tmp_path / "root/var/log/ovenbird/agent.log"
    log.parent.mkdir(parents=True)
    log.write_text("all is lost\n")
    done = ovenbird("bundle", tmp_path / "b.tar.gz", "--root", tmp_path / "root", "-o", "json")
    assert (done.status, "cluster/status.json" in done.json["missing"]) == (0, True), done
    assert content(tmp_path / "b.tar.gz")["logs/agent.log"] == "all is lost\n"
    assert not list(tmp_path.glob(".*"))


def test_missing_directory_is_the_users_error(tmp_path):
    done = ovenbird("bundle", tmp_path / "typo" / "b.tar.gz", "--root", tmp_path / "root")
    assert (done.status, "typo does not exist" in done.err) == (2, True)
