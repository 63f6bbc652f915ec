"""The parsers of what an OVSDB server sends."""

import asyncio

from tests.core.parsers.parser import DEEP, LONG_NUMBER, Parser, edited, lines
from tests.core.parsers.playback import played

from ovenbird.ovsdb import Client, OvsdbError, Replica, Transaction, probe_server
from ovenbird.ovsdb.errors import ProtocolError
from ovenbird.ovsdb.framing import JsonStream
from ovenbird.ovsdb.server import judge

UUID = "00000000-0000-0000-0000-00000000000a"
COLUMNS = {
    "name": {"type": "string"},
    "weight": {"type": {"key": "real", "min": 0, "max": 1}},
    "ports": {"type": {"key": {"type": "uuid", "refTable": "T"}, "min": 0, "max": "unlimited"}},
    "options": {"type": {"key": "string", "value": "string", "min": 0, "max": "unlimited"}},
}
SCHEMA = {"name": "db", "version": "1.0.0", "tables": {"T": {"columns": COLUMNS, "indexes": [["name"]]}}}
ROW = {"name": "a\u00e9", "weight": 0.5, "ports": ["set", [["uuid", UUID]]], "options": ["map", [["k", '}},"']]]}
STATUS = {
    "name": "db",
    "model": "clustered",
    "connected": True,
    "leader": True,
    "schema": "{}",
    "cid": ["uuid", UUID],
    "sid": ["set", []],
    "index": 7,
}


def reply(number, result):
    return {"id": number, "result": result, "error": None}


def notification(method, *params):
    return {"id": None, "method": method, "params": params}


HANDSHAKE = (
    reply(1, {}),
    reply(2, {"Database": {UUID: {"initial": STATUS}}}),
    reply(3, SCHEMA),
    reply(4, {}),
)
DUMP = reply(5, [False, UUID, {"T": {name: {"initial": ROW} for name in "ab"}}])
SESSION = lines(
    *HANDSHAKE,
    DUMP,
    {"id": "echo", "method": "echo", "params": []},
    notification("update2", "_Server", {"Database": {UUID: {"modify": {"index": 8}}}}),
    notification("update3", "MONITOR", UUID, {"T": {"a": {"modify": ROW}, "b": {"delete": None}}}),
)
RESULTS = reply(5, [{"uuid": ["uuid", UUID]}, {"count": 1}, {"rows": [{"_uuid": ["uuid", UUID], **ROW}]}])
TRANSACTION = lines(*HANDSHAKE, RESULTS)
PROBE = lines(reply(1, [{"rows": [STATUS, {"name": "_Server"}]}, {"rows": [{"name": "db"}]}]))


def decode(data):
    """Decode in one piece and in small pieces, which take different paths, and compare the messages."""
    whole, stream = JsonStream().feed(data), JsonStream()
    size = max(7, len(data) // 20)
    pieces = [each for at in range(0, len(data), size) for each in stream.feed(data[at : at + size])]
    assert repr(pieces) == repr(whole)  # NaN is not equal to itself
    return whole


def decode_in_two(data):
    """Decode the first byte alone, so that a message takes the path of a large one."""
    stream = JsonStream()
    return stream.feed(data[:1]) + stream.feed(data[1:])


def json_stream(data):
    decode_in_two(data)
    return decode(data)


def replicate(data):
    parts = data.split(b"\n", 20)

    async def read(path, writing):
        async with Client("db", [f"unix:{path}"]) as client, Replica(client, {"T": None}) as replica:
            parts[:] = [part.replace(b"MONITOR", f"replica-{id(replica):x}".encode()) for part in parts]
            await writing
            # Version 2 means that the dump and the update were applied.
            return replica.version == 2 and [dict(row) for row in replica.table("T").values()]

    return played(parts, read)


def transact(data):
    async def read(path, writing):
        txn = Transaction()
        txn.insert("T", {"name": "a"})
        txn.delete("T", where=[])
        txn.select("T", columns=list(COLUMNS))
        async with Client("db", [f"unix:{path}"]) as client:
            for _ in range(1000):
                if client.connected or writing.done():
                    break
                await asyncio.sleep(0)
            result = await client.transact(txn)
            return result.uuid(0), result.count(1), result.rows(2)

    return played(data.split(b"\n", 20), read)


def probe(data):
    found = played([data], lambda path, _: probe_server(f"unix:{path}", timeout_s=60))
    for row in found[-1:]:
        judge(row, leader_only=True, cluster_id=None, min_index={})
    return found


PARSERS = {
    "ovsdb_json": Parser(
        json_stream,
        [lines(DUMP, RESULTS), b' { "a" : [ -1.5e3 , "\\ud83d\\ude00" , { "b" : { "c" : null } } ] }\n{}'],
        (ProtocolError,),
        {
            "long number": b'{"a":' + LONG_NUMBER + b"}",
            "long number in a row": b'{"a":[{"T":{"u":{"b":{"c":' + LONG_NUMBER + b'}},"v":{}}}]}',
            "long number in a result": b'{"a":[{"b":' + LONG_NUMBER + b"},{}]}",
            "deep row": b'{"a":[{"T":{"u":' + DEEP,
            "deep result": b'{"a":[{"b":' + DEEP + b"},",
        },
    ),
    "ovsdb_session": Parser(
        replicate,
        [SESSION],
        findings={
            "log index that is not a number": edited(SESSION, b'"index":7', b'"index":"7"'),
            "cluster ID that is not a string": edited(SESSION, b'"cid":["uuid"', b'"cid":["uuid",{}'),
            "infinite size of a column": edited(SESSION, b'"max":1', b'"max":1e999'),
            "row that is not an object": edited(SESSION, b'"b":{"delete":null}', b'"b":{"insert":[]}'),
            "real number out of range": edited(SESSION, b"0.5", b"1" * 400),
        },
        examples=200,
    ),
    "ovsdb_transaction": Parser(
        transact,
        [TRANSACTION],
        (OvsdbError,),
        {
            "no UUID": edited(TRANSACTION, b'{"uuid":', b'{"x":'),
            "no count": edited(TRANSACTION, b'{"count":1}', b"1"),
            "no rows": edited(TRANSACTION, b'"rows"', b'"x"'),
        },
        examples=150,
    ),
    "ovsdb_status": Parser(
        probe,
        [PROBE],
        (OvsdbError,),
        {
            "error in place of rows": lines(reply(1, [{"error": "unknown table"}])),
            "name that is not a string": edited(PROBE, b'"db"', b"1"),
        },
        examples=150,
    ),
}
