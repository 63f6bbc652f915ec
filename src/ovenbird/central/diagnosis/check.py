"""Reads the databases of an OVN that Ovenbird does not manage. This module must never write to them."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from ovenbird.central.diagnosis.check_rows import Selects, read_chassis, read_ports_and_switches, select_rows
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Problem, UserError
from ovenbird.ovsdb import Client, OvsdbError, RemoteError, Tls, parse_remote, probe_server
from ovenbird.ovsdb.remotes import describe
from ovenbird.ovsdb.server import judge
from ovenbird.plan.diagnosis.other_ovn import Northbound, OtherOvn, Registration, Server, Southbound

CONNECT_TIMEOUT_S = 5.0
READ_TIMEOUT_S = 30.0
_NB_TABLES: Selects = (
    ("NB_Global", (), ("options", "sb_cfg", "sb_cfg_timestamp")),
    ("Logical_Router", (), ("name", "options")),
)
_SB_TABLES: Selects = (
    ("Chassis", (), ("name", "hostname", "other_config")),
    ("Chassis_Private", (), ("name", "nb_cfg")),
    ("Port_Binding", (("type", "==", "chassisredirect"),), ("options", "chassis")),
)


def parse_options(
    nb: str, sb: str, *, private_key: Path | None, certificate: Path | None, ca_cert: Path | None
) -> tuple[list[str], list[str], Tls | None]:
    """Return the remotes of NB and SB, and the keys. Raises `UserError` with all problems."""
    remotes = [list(dict.fromkeys(text.replace(",", " ").split())) for text in (nb, sb)]
    problems = [f"{option} is missing" for option, some in zip(("--nb", "--sb"), remotes, strict=True) if not some]
    needs_keys = bool(private_key or certificate or ca_cert)
    for text in (*remotes[0], *remotes[1]):
        try:
            needs_keys |= parse_remote(text).kind == "ssl"
        except RemoteError as error:
            problems.append(str(error))
    tls = Tls(private_key, certificate, ca_cert) if private_key and certificate and ca_cert else None
    if tls is not None:
        try:
            tls.context()
        except OSError as error:
            problems.append(f"cannot load the private key and the certificates: {describe(error)}")
    elif needs_keys:
        problems.append("TLS needs all of --private-key, --certificate and --ca-cert")
    if problems:
        raise UserError(
            "invalid options",
            code="usage",
            problems=[Problem(message=each) for each in problems],
            hint="use the remotes and the files that ovn-northd or ovn-nbctl uses",
        )
    return remotes[0], remotes[1], tls


async def inspect_ovn(nb: Sequence[str], sb: Sequence[str], tls: Tls | None) -> OtherOvn:
    """Return the state of each server, and the rows that the checks need."""
    (nb_servers, north, nb_why), (sb_servers, south, sb_why) = await asyncio.gather(
        _inspect(Database.NB, nb, tls, _read_northbound), _inspect(Database.SB, sb, tls, _read_southbound)
    )
    servers = {Database.NB.short: nb_servers, Database.SB.short: sb_servers}
    return OtherOvn(servers=servers, nb=north, sb=south, unknown=tuple(filter(None, (nb_why, sb_why))))


async def _inspect[T](
    database: Database, remotes: Sequence[str], tls: Tls | None, read: Callable[[Client], Awaitable[T]]
) -> tuple[tuple[Server, ...], T | None, str]:
    """Return a database's servers, and either what was read from one of them or why that failed."""
    servers = tuple(await asyncio.gather(*(_probe(database, remote, tls) for remote in remotes)))
    why = "; ".join(f"{one.remote}: {one.trouble}" for one in servers)
    if usable := [one.remote for one in servers if not one.trouble]:
        try:
            async with Client(database.value, usable, leader_only=False, tls=tls, probe_interval_ms=0) as client:
                await client.wait_connected(timeout_s=CONNECT_TIMEOUT_S)
                return servers, await read(client), ""
        except OvsdbError as error:
            why = str(error)
    return servers, None, f"{database.short.upper()}: {why}"


async def _probe(database: Database, remote: str, tls: Tls | None) -> Server:
    try:
        served = await probe_server(remote, tls=tls, timeout_s=CONNECT_TIMEOUT_S)
    except OvsdbError as error:
        return Server(remote=remote, trouble=str(error).removeprefix(f"{remote}: "))
    found = next((one for one in served if one.name == database.value), None)
    if found is None:
        names = ", ".join(one.name for one in served) or "no database"
        return Server(remote=remote, trouble=f"it serves {names}, not {database.value}")
    trouble = ""
    try:
        judge(found, leader_only=False, cluster_id=None, min_index={})
    except OvsdbError as error:
        trouble = str(error)
    return Server(
        remote=remote, trouble=trouble, model=found.model, cluster_id=found.cid or "", server_id=found.sid or ""
    )


async def _read_northbound(client: Client) -> Northbound:
    ports, switches = await read_ports_and_switches(client, timeout_s=READ_TIMEOUT_S)
    settings, routers = await select_rows(client, _NB_TABLES, READ_TIMEOUT_S)
    row = next(iter(settings.values()), None)  # ovn-northd creates it
    return Northbound(
        ports=ports,
        switches=switches,
        pinned={one["name"] or one.uuid: on for one in routers.values() if (on := one["options"].get("chassis"))},
        router_options={one["name"] or one.uuid: one["options"] for one in routers.values()},
        options=row["options"] if row else {},
        sb_cfg=row["sb_cfg"] if row else 0,
        sb_cfg_age_s=time.time() - row["sb_cfg_timestamp"] / 1000 if row and row["sb_cfg_timestamp"] else 0.0,
    )


async def _read_southbound(client: Client) -> Southbound:
    views = await read_chassis(client, timeout_s=READ_TIMEOUT_S)
    chassis, private, redirects = await select_rows(client, _SB_TABLES, READ_TIMEOUT_S)
    nb_cfg = {row["name"]: row["nb_cfg"] for row in private.values()}
    return Southbound(
        chassis=views,
        registrations={
            row["name"]: Registration(hostname=row["hostname"], nb_cfg=nb_cfg.get(row["name"], 0))
            for row in chassis.values()
            if row["other_config"].get("is-remote") != "true"  # of another availability zone (ovn-ic)
        },
        active={
            row["options"].get("distributed-port", ""): chassis[row["chassis"]]["name"]
            for row in redirects.values()
            if row["chassis"] in chassis
        },
    )
