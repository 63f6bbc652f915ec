"""What `test_join.py` shares with other tests."""

import json
import sys
from pathlib import Path

from tests.core.pki.external_ca_support import RSA_KEY, pem, site

from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node, start_agent
from ovenbird_lab.lab.process import Completed

FAKETIME = "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1"
OVENBIRD = str(Path(sys.prefix) / "bin" / "ovenbird")


def ovenbird(node: Node, *words: str) -> Completed:
    return node.run([OVENBIRD, *words], timeout_s=60)


def asked(node: Node, *words: str) -> dict:
    return json.loads(ovenbird(node, *words, "-o", "json").checked(subject=node.name).stdout)


def enter(node: Node, *words: str) -> dict:
    """Run `init` or `join` on a host and then start its agent, as systemd does on real hosts."""
    result = asked(node, *words)
    start_agent(node)
    return result


def token(lab: Lab, host: str) -> str:
    printed = ovenbird(lab.node("c1"), "host", "add", host).checked(subject=host).stdout
    program, verb, word = printed.split()
    assert (program, verb) == ("ovenbird", "join")
    return word


def is_healthy(lab: Lab, hosts: int) -> bool:
    """Whether there are this many chassis and no problem, except that two Raft members tolerate no failure."""
    seen = status(lab)
    if len(seen.get("chassis", ())) != hosts:
        return False
    expected = ["database.two_members"] if len(seen["databases"]["nb"]["members"]) == 2 else []
    assert [one["rule"] for one in seen["reasons"]] == expected, seen["reasons"]
    return True


def status(lab: Lab) -> dict:
    return json.loads(ovenbird(lab.node("c1"), "status", "-o", "json").stdout or "{}")


def own_authority_of(node: Node) -> list[str]:
    """Copy the site's CA to a host, and return the options that refer to it."""
    files = {"--ca-cert": ("/run/site.pem", site().intermediate), "--ca-key": ("/run/site-key.pem", pem(RSA_KEY))}
    for path, text in files.values():
        node.path(path).write_text(text)
    return [word for option, (path, _) in files.items() for word in (option, path)]


def members(lab: Lab) -> dict[str, list[str]]:
    """Return the member hosts of each database, or nothing while the agent is restarting."""
    done = ovenbird(lab.node("c1"), "host", "list", "-o", "json")
    result = json.loads(done.stdout)["databases"] if done.ok else {}
    return {name: sorted(one["host"] for one in database["members"]) for name, database in result.items()}
