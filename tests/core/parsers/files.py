"""The parsers of backups, support bundles, manifests and what other hosts report."""

import asyncio
import base64
import bz2
import gzip
import hashlib
import json
import lzma
import tarfile
import tempfile
import time
import zlib
from contextlib import contextmanager
from pathlib import Path

from tests.core.parsers.parser import Parser, edited, lines, text

from ovenbird.central.backups import backups
from ovenbird.cli.shell.bundle_replay import BundleClient
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Unavailable, UserError
from ovenbird.model.input.text import decoded
from ovenbird.model.manifests.cluster_file import parse_cluster
from ovenbird.model.manifests.documents import parse_documents
from ovenbird.model.records import bundle as log_requests
from ovenbird.model.reports.facts import NO_FACTS, read_facts
from ovenbird.plan.databases.lineage import read_lineage
from ovenbird.process.archive import MIB, BadArchive, members

EXAMPLES = Path(__file__).parents[3] / "examples"
BLOCK = tarfile.BLOCKSIZE


def tar(contents, form=tarfile.PAX_FORMAT):
    parts = []
    for name, content in contents.items():
        entry = tarfile.TarInfo(name)
        entry.size = len(content)
        parts += [entry.tobuf(form), content, bytes(-len(content) % BLOCK)]
    return b"".join(parts) + bytes(BLOCK)


@contextmanager
def stored(data):
    with tempfile.NamedTemporaryFile() as file:
        file.write(data)
        file.flush()
        yield Path(file.name)


def archive(data):
    with stored(data) as file:
        return [(member.name, member.read(MIB)) for member in members(file, limit_mib=1)]


def with_checksums(data):
    """Correct the checksums of tar headers, without which no damaged header would be interpreted."""
    blocks = [bytearray(data[at : at + BLOCK]) for at in range(0, len(data), BLOCK)]
    for block in blocks:
        if block[257:262] == b"ustar":
            block[148:156] = b" " * 8
            block[148:155] = b"%06o\0" % sum(block)
    return b"".join(blocks)


TARS = [tar({"a": b"content", "long/" * 25: b"x"}, form) for form in (tarfile.PAX_FORMAT, tarfile.GNU_FORMAT)]


def database(*records):
    return b"".join(
        b"OVSDB JSON %d %s\n%s\n" % (len(each) + 1, hashlib.sha1(each + b"\n").hexdigest().encode(), each)
        for each in records
    )


def schema(kind, **tables):
    counted = {backups.COUNTED[kind]: {"columns": {"name": {"type": "string"}}}}
    return {"name": kind.value, "version": "1.0.0", "tables": counted | tables}


MARKS = {"type": {"key": "string", "value": "string", "min": 0, "max": "unlimited"}}
UUID = "00000000-0000-0000-0000-00000000000a"
ABOUT = {"cluster": "blue", "host": "h1", "made_s": 1, "revision": 4, "rows": {each.short: 0 for each in Database}}
BACKUP = lines(
    ABOUT,
    schema(Database.OVENBIRD, Cluster={"columns": {"revision": {"type": "integer"}, "marks": MARKS}}),
    {"Cluster": {UUID: {"revision": 4, "marks": ["map", [[":uuid", UUID]]]}}},
)


def check_metadata(found):
    time.strftime("%F", time.gmtime(found.made_s))
    (found.cluster + found.host).encode()
    assert found.revision >= 0
    return found


def backup(data):
    """Verify a backup whose `about.json` is the first line, and whose Ovenbird database has the other lines."""
    about, *records = data.split(b"\n")
    contents = {f"{each.short}.db": database(lines(schema(each))) for each in Database}
    contents |= {"about.json": about, f"{Database.OVENBIRD.short}.db": database(*records)}
    with stored(tar(contents)) as file:
        return check_metadata(asyncio.run(backups.verify(file)))


BUNDLE = lines(
    {
        "made": "2026-01-01T00:00:00Z",
        "files": {"a.json": {"from": "GET /v1/a"}},
        "missing": {"b.json": {"from": "GET /v1/b", "why": "timeout"}},
    },
    {"objects": [{"kind": "Port"}], "events": [{"at_ms": 1}]},
)


def bundle(data):
    manifest, _, response = data.partition(b"\n")
    with stored(tar({"b/manifest.json": manifest, "b/a.json": response})) as file:
        client = BundleClient(file)
        found = client.get("/v1/a?kind=port&since_ms=1")
        try:
            client.get("/v1/b")
        except Unavailable as error:
            assert isinstance(error.evidence, str)
        return found


def logs(data):
    found = log_requests.unpack(text(data))
    assert not any("\ud800" <= each <= "\udfff" for each in json.dumps(found, ensure_ascii=False))
    return found


def packed(content):
    return base64.b85encode(zlib.compress(content))


REPORT = {
    "databases": {"nb": {"status": "cluster member", "role": "leader", "term": 3}},
    "northd": "active",
    "bfd": [{"chassis": "g2", "state": "up"}],
    "fitness": {"physnets": {"ext": {"uplink": {"state": "bad", "evidence": "no carrier", "since_s": 7.5}}}},
}


def example(name):
    """Return an example without its comments, in which most mutations would have no effect."""
    kept = (line.partition(b"#")[0].rstrip() for line in (EXAMPLES / name).read_bytes().splitlines())
    return b"\n".join(filter(None, kept))


PARSERS = {
    "archive": Parser(
        archive,
        [TARS[0], gzip.compress(TARS[0], mtime=0), bz2.compress(TARS[0]), lzma.compress(TARS[0], preset=0)],
        (BadArchive, UserError),
    ),
    "archive_headers": Parser(lambda data: archive(with_checksums(data)), TARS, (BadArchive, UserError)),
    "backup_metadata": Parser(
        lambda data: check_metadata(backups.parse_metadata(data)),
        [lines(ABOUT)],
        (BadArchive,),
        {
            "time that is not a number": lines(ABOUT | {"made_s": "x"}),
            "time out of range": lines(ABOUT | {"made_s": 2**70}),
            "lone surrogate": lines(ABOUT | {"host": "\ud800"}),
        },
    ),
    "backup": Parser(
        backup,
        [BACKUP],
        (UserError,),
        {
            "column of another type": edited(
                edited(BACKUP, b'"integer"', b'"string"'), b'{"revision":4', b'{"revision":"x"'
            )
        },
        examples=40,
    ),
    "bundle": Parser(
        bundle,
        [BUNDLE],
        (UserError, Unavailable),
        {
            "entry without a source": edited(BUNDLE, b'"from"', b'"x"'),
            "invalid time": edited(BUNDLE, b"2026", b"x"),
            "object without a kind": edited(BUNDLE, b'"kind"', b'"x"'),
        },
    ),
    "host_logs": Parser(logs, [packed(b'{"agent":"line"}')], (ValueError,), {"surrogate": packed(b'{"a":"\\ud800"}')}),
    "host_report": Parser(lambda data: read_facts(text(data)) != NO_FACTS, [lines(REPORT)]),
    "lineage": Parser(lambda data: bool(read_lineage(text(data))), [b"5:1-99:abcdef01 6:100-100:"]),
    "manifest": Parser(
        lambda data: parse_documents(decoded(data)),
        [example(name) for name in ("quickstart.yaml", "load-balancer.yaml", "security-groups.yaml", "ipv6.yaml")],
        (UserError,),
        examples=150,
    ),
    "cluster_file": Parser(
        lambda data: parse_cluster(decoded(data)),
        [example("cluster.yaml"), example("cluster-routed.yaml")],
        (UserError,),
        examples=150,
    ),
}
