"""Reads and writes the records of a clustered database file (ovsdb(5)), to prepare damage that has valid checksums."""

import hashlib
import json


def framed(*records):
    """Return the records, each after a header with its length and SHA-1."""
    lines = [f"{json.dumps(one, separators=(',', ':'))}\n".encode() for one in records]
    return b"".join(b"OVSDB CLUSTER %d %s\n%s" % (len(x), hashlib.sha1(x).hexdigest().encode(), x) for x in lines)


def records_in(file):
    return [json.loads(line) for line in file.read_bytes().split(b"\n")[1:-1:2]]
