"""Backups and bundles that are too large, malformed or damaged are refused, with little memory and CPU time."""

import bz2
import gzip
import json
import lzma
import os
import subprocess
import tarfile
from collections.abc import Callable
from pathlib import Path

import pytest
from tests.interfaces.command import DEADLINE_S, PROGRAM

from ovenbird.central.backups import backups, transfer
from ovenbird.model.errors import UserError
from ovenbird.process.archive import LIMIT_MIB, LIMIT_VARIABLE, MAX_MEMBERS, MIB, BadArchive, members

CAPS = ("prlimit", f"--as={512 * MIB}", f"--fsize={16 * MIB}", "--cpu=10")
END = bytes(10240)
MANIFEST = {"made": "2026-01-01T00:00:00Z", "missing": {}, "files": {"o.json": {"from": "GET /v1/objects"}}}


def header(name: str, size: int, kind: bytes = tarfile.REGTYPE, **pax: str) -> bytes:
    entry = tarfile.TarInfo(name)
    entry.size, entry.type, entry.pax_headers = size, kind, pax
    return entry.tobuf(tarfile.PAX_FORMAT if pax else tarfile.GNU_FORMAT)


def member(name: str, content: bytes, **pax: str) -> bytes:
    return header(name, len(content), **pax) + content + bytes(-len(content) % 512)


def bomb(start: bytes, size_mib: int = 1024) -> bytes:
    """Return a small compressed file that expands to `start` followed by that many MiB of zeros."""
    return gzip.compress(start) + gzip.compress(bytes(MIB)) * size_mib


def packed(*parts: bytes) -> bytes:
    return gzip.compress(b"".join(parts) + END, 1)


def with_bit_flipped(content: bytes, at: int) -> bytes:
    return content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :]


def bundle(padding_mib: int = 0) -> bytes:
    texts = {"manifest.json": json.dumps(MANIFEST), "o.json": '{"objects": []}', "log": " " * padding_mib * MIB}
    return b"".join(member(f"b/{name}", text.encode()) for name, text in texts.items()) + END


def capped(*words: str | Path, **env: str) -> subprocess.CompletedProcess[str]:
    command = [*CAPS, *PROGRAM, *map(str, words), "-o", "json"]
    env = {**os.environ, "MALLOC_ARENA_MAX": "1", **env}  # glibc reserves 64 MiB of address space per thread
    return subprocess.run(command, capture_output=True, text=True, env=env, timeout=DEADLINE_S, check=False)


SPARSE_1_0 = {"GNU.sparse.major": "1", "GNU.sparse.minor": "0", "GNU.sparse.realsize": str(1 << 40)}
EXHAUSTING: dict[str, tuple[Callable[[str], bytes], str]] = {
    "huge member": (lambda name: bomb(header(name, (LIMIT_MIB + 1) * MIB), LIMIT_MIB + 2), f"{LIMIT_MIB} MiB"),
    "huge JSON": (lambda name: bomb(header(name, 1000 * MIB)), "the limit is"),
    "many members": (lambda _: gzip.compress(header("x", 0) * 1000) * 2000, f"{MAX_MEMBERS} members"),
    "huge pax header": (lambda _: bomb(header("x", 1000 * MIB, tarfile.XHDTYPE)), "headers exceed"),
    "sparse member": (lambda name: packed(member(name, b"1\n0\n0\n", **SPARSE_1_0)), "sparse"),
}
MALFORMED = {
    "huge long name": bomb(header("x", 100 * MIB, tarfile.GNUTYPE_LONGNAME), 101),
    "chain of headers": packed(header("x", 0, tarfile.XHDTYPE) * 5000, member("nb.db", b"")),
    "global header": packed(tarfile.TarInfo.create_pax_global_header({"a": "b"}), member("nb.db", b"")),
    "old sparse member": packed(header("nb.db", 0, tarfile.GNUTYPE_SPARSE)),
    "huge sparse map": packed(member("nb.db", b"99999999\n" + b"0\n" * MIB, **SPARSE_1_0)),
    "size of a sparse member": packed(member("nb.db", b"", **{"GNU.sparse.realsize": str(1 << 40)})),
    "negative size": packed(member("a", b""), header("nb.db", -512)),
    "negative header size": bomb(header("x", -512, tarfile.XHDTYPE), 1),
    "truncated": packed(member("nb.db", os.urandom(50_000)))[:25_000],
    "truncated plain tar": member("nb.db", bytes(50_000))[:25_000],
    "corrupt later header": member("a", b"") + with_bit_flipped(member("nb.db", b"x"), 1) + END,
    "without checksum": packed(member("nb.db", b"x"))[:-8],
    "corrupt content": with_bit_flipped(gzip.compress(member("nb.db", bytes(5000)) + END, 0), 2000),
    "corrupt compression": b"\x1f\x8b\x08" + bytes(7) + b"\xff" * 100,
    "empty": b"",
}


@pytest.mark.parametrize("case", EXHAUSTING)
@pytest.mark.parametrize("kind", ["backup", "bundle"])
def test_commands_refuse_archives_that_would_exhaust_the_host(kind: str, case: str, tmp_path: Path) -> None:
    make, reason = EXHAUSTING[case]
    file = tmp_path / "archive"
    file.write_bytes(make("about.json" if kind == "backup" else "b/manifest.json"))
    done = capped("backup", "verify", file) if kind == "backup" else capped("--bundle", file, "status")
    assert done.returncode == 2, done
    error = json.loads(done.stdout or done.stderr)["error"]
    assert error["code"] == ("archive_too_large" if case == "huge member" else f"bad_{kind}")
    assert reason in error["message"] + error["evidence"]


@pytest.mark.parametrize("case", MALFORMED)
def test_a_malformed_archive_is_refused(case: str, tmp_path: Path) -> None:
    (tmp_path / "archive").write_bytes(MALFORMED[case])
    with pytest.raises(BadArchive):
        [each.read(MIB) for each in members(tmp_path / "archive")]


@pytest.mark.parametrize(("case", "code"), [("huge member", "archive_too_large"), ("huge pax header", "bad_backup")])
async def test_restore_and_import_have_the_same_limits(case: str, code: str, tmp_path: Path) -> None:
    file = tmp_path / "archive"
    file.write_bytes(EXHAUSTING[case][0]("nb.db"))
    for reading in (backups.unpack(file, tmp_path), transfer.read(str(file))):
        with pytest.raises(UserError) as error:
            await reading
        assert error.value.code == code


def test_the_limit_counts_all_members_and_can_be_changed(tmp_path: Path) -> None:
    file = tmp_path / "archive"
    file.write_bytes(packed(member("b/other", bytes(2 * MIB)), bundle(padding_mib=2)))
    for limit, status in (("3", 2), ("5", 0), ("5G", 2)):
        done = capped("--bundle", file, "get", "ports", **{LIMIT_VARIABLE: limit})
        assert done.returncode == status, done
        assert status == 0 or LIMIT_VARIABLE in done.stdout + done.stderr


def test_lack_of_disk_space_is_not_blamed_on_the_backup(tmp_path: Path) -> None:
    (tmp_path / "archive").write_bytes(packed(header("nb.db", 1 << 50)))
    done = capped("backup", "verify", tmp_path / "archive", **{LIMIT_VARIABLE: str(1 << 40)})
    assert json.loads(done.stdout or done.stderr)["error"]["code"] == "no_room"


@pytest.mark.parametrize(
    "pack", [bytes, gzip.compress, bz2.compress, lzma.compress, lambda tar: gzip.compress(tar) + b"text from stderr\n"]
)
def test_archives_from_standard_tools_are_read(pack: Callable[[bytes], bytes], tmp_path: Path) -> None:
    name = "long/" * 50 + "name"
    tar = header("b", 0, tarfile.DIRTYPE) + member(name, b"gnu") + member(name, b"x" * 512, mtime="1.5") + END
    (tmp_path / "archive").write_bytes(pack(tar))
    found = [(each.name, each.read(MIB)) for each in members(tmp_path / "archive")]
    assert found == [(name, b"gnu"), (name, b"x" * 512)]
