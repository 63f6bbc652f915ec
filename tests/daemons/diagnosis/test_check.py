"""`ovenbird check --nb --sb` against databases that Ovenbird does not manage."""

import asyncio
import json
import re
import shlex
import time
from pathlib import Path

import pytest
import trustme
from tests.daemons.ovn_central import SCHEMAS, OvnCentral
from tests.interfaces.command import ovenbird
from tests.ovsdb.servers import OvsdbCluster, OvsdbServer
from tests.ovsdb.tls_support import identity
from tests.ports import free_port
from tests.waiting import eventually

SB_SCHEMA = SCHEMAS / "ovn-sb.ovsschema"


async def check(nb: str, sb: str, *words: str | Path) -> tuple[int, set[tuple[str, str, str]], list[str]]:
    done = await asyncio.to_thread(ovenbird, "check", "--nb", nb, "--sb", sb, *words, "-o", "json")
    result = json.loads(done.out)
    found = {(one["severity"], one["rule"], one["subject"]) for one in result["findings"]}
    return done.status, found, result["unknown"]


async def test_weaknesses_of_routers_and_chassis_are_found_until_they_are_repaired(tmp_path: Path):
    remotes = f"unix:{tmp_path}/nb.sock", f"unix:{tmp_path}/sb.sock"
    standalone = {("warning", "database.standalone", name) for name in ("nb", "sb")}
    async with OvnCentral(tmp_path) as ovn:
        nb, sb = (lambda text, run=run: run(*shlex.split(text)) for run in (ovn.nbctl, ovn.sbctl))
        for number, (name, hostname) in enumerate((("g1", "a"), ("g2", "b"), ("old", "b")), start=1):
            sb(f"chassis-add {name} geneve 192.0.2.{number} -- set Chassis {name} hostname={hostname}")
        for number in range(3):
            port = f"p{number}"
            nb(f"lr-add r{number} -- lrp-add r{number} {port} 02:00:00:00:00:0{number} 198.51.100.{number + 1}/24")
        nb("lrp-set-gateway-chassis p0 g1 2 -- lrp-set-gateway-chassis p0 g2 1 -- lrp-set-gateway-chassis p1 g1 2")
        nb("ha-chassis-group-add two")
        nb("ha-chassis-group-add-chassis two g1 2 -- ha-chassis-group-add-chassis two gone 1")
        nb("--id=@group get HA_Chassis_Group two -- set Logical_Router_Port p2 ha_chassis_group=@group")
        nb("lr-add 'edge\x1b[31m' -- set Logical_Router 'edge\x1b[31m' options:chassis=g1")
        ovn.realise()
        nb_cfg = nb("get NB_Global . nb_cfg")
        for number in range(3):
            sb(f"lsp-bind cr-p{number} g1")
        sb(f"create Chassis_Private name=g1 nb_cfg={nb_cfg}")
        assert not any(rule == "chassis.stale" for _, rule, _ in (await check(*remotes))[1]), "the change is recent"
        nb(f"set NB_Global . sb_cfg_timestamp={int(time.time() - 600) * 1000}")
        ovn.stop_northd()
        before = [(tmp_path / f"{name}.db").read_bytes() for name in ("nb", "sb")]
        assert await check(*remotes) == (
            4,
            {
                ("unsafe", "router.no_standby", "r1 (p1)"),
                ("unsafe", "gateway.unknown_chassis", "r2 (p2)"),
                ("unsafe", "chassis.stale", "g2"),
                ("warning", "chassis.stale", "old"),
                ("warning", "chassis.duplicate_hostname", "b"),
                ("warning", "router.pinned", "edge\x1b[31m"),
                ("warning", "gateway.imbalance", "g1"),
                ("warning", "bfd.slow", "NB_Global"),
                *standalone,
            },
            [],
        )
        text = ovenbird("check", "--nb", remotes[0], "--sb", remotes[1]).out
        assert "edge\\x1b[31m" in text
        assert before == [(tmp_path / f"{name}.db").read_bytes() for name in ("nb", "sb")]

        for hint in re.findall("`ovn-nbctl ([^`]+)`", text):  # for the unknown chassis, and for the BFD timers
            nb(hint)
        nb("lrp-set-gateway-chassis p1 g2 3 -- lr-del 'edge\x1b[31m'")
        nb("ha-chassis-group-add-chassis two g2 1")
        sb(f"chassis-del old -- create Chassis_Private name=g2 nb_cfg={nb_cfg} -- lsp-unbind cr-p1")
        sb("lsp-bind cr-p1 g2")
        assert await check(*remotes) == (0, standalone, [])


async def test_raft_members_are_counted_and_probed():
    async with OvsdbCluster(3) as nb, OvsdbCluster(1) as other, OvsdbCluster(1, schema=SB_SCHEMA) as sb:
        leader = await nb.leader()
        await sb.leader()
        south = f"{sb.remotes[0]},{sb.members[0].unix}"

        async def finds(remotes: list[str], *rules: str) -> bool:
            """Polled, because a member is briefly disconnected during an election."""
            expected = {("warning", "database.one_remote", "sb"), *(("unsafe", rule, "nb") for rule in rules)}
            assert await check(",".join(remotes), south) == (4 if rules else 0, expected, [])
            return True

        await eventually(lambda: finds(nb.remotes), within_s=10)
        await eventually(lambda: finds(nb.remotes[:2], "database.even"), within_s=10)
        await eventually(lambda: finds([*nb.remotes[:2], *other.remotes], "database.two_clusters"), within_s=10)
        await leader.kill()
        await eventually(lambda: finds(nb.remotes, "database.member_down"), within_s=10)


async def test_tls_and_databases_that_cannot_be_read(tmp_path: Path):
    authority = trustme.CA()
    theirs, mine = (identity(tmp_path / name, authority, name) for name in ("server", "client"))
    keys = ("--private-key", mine.private_key, "--certificate", mine.certificate, "--ca-cert", mine.ca_certificate)
    async with OvsdbServer(tls=theirs) as nb, OvsdbServer(schema=SB_SCHEMA, tls=theirs) as sb:
        status, found, unknown = await check(nb.remote, sb.remote, *keys)
        assert (status, len(found), unknown) == (0, 2, [])
        closed = f"tcp:127.0.0.1:{free_port()}"
        assert await check(sb.remote, closed, *keys) == (
            69,
            set(),
            [f"NB: {sb.remote}: it serves OVN_Southbound, not OVN_Northbound", f"SB: {closed}: connection refused"],
        )


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("--nb 127.0.0.1:6641", ["--sb is missing", "invalid remote '127.0.0.1:6641'"]),
        ("--nb tcp:127.0.0.1:66410 --sb tcp:127.0.0.1:²", ["'tcp:127.0.0.1:66410'", "'tcp:127.0.0.1:²'"]),
        ("--nb ssl:127.0.0.1:1 --sb unix:none", ["TLS needs all of"]),
        ("--nb unix:none --sb unix:none --private-key FILE --certificate FILE --ca-cert FILE", ["load"]),
        ("--nb unix:none --sb unix:none --without c1", ["cannot be combined"]),
    ],
    ids=["remotes", "ports", "no-keys", "not-keys", "without"],
)
def test_bad_options_are_reported_together(words: str, expected: list[str]):
    done = ovenbird("check", *(__file__ if word == "FILE" else word for word in words.split()))
    assert (done.status, [each for each in expected if each not in done.err]) == (2, [])
