"""Collects the cluster state after all faults were healed, and any leftovers of the drill, for the run record.

Every query has a timeout, and a failed query is recorded as such. This module does not evaluate or change anything.
"""

import asyncio
import json
import re
import subprocess
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Protocol

from ovenbird.model.cluster import Database, Role
from ovenbird.model.errors import OvenbirdError
from ovenbird.process.waiting import attempts
from ovenbird_lab.drill.load import writer
from ovenbird_lab.drill.load.testbed import PREFIX, Api
from ovenbird_lab.drill.record.record import Final
from ovenbird_lab.drill.run.contents import MemberContent, Tables, wait_until_equal
from ovenbird_lab.drill.run.phases import Phases
from ovenbird_lab.drill.watch.observers import HasTestbed, arp_arguments, arp_command, node_of
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

EQUAL_S = 10.0
AUDIT_S = 10.0
"""How long the controller may keep reconciling after the faults were healed."""
ARP_S = 0.5
ACTIVE_GATEWAY_S = 5.0
"""How long the ARP responder may differ from the active gateway in SB, since a planned move may be in progress."""
RETRY_S = 0.3
COMMAND_S = 10.0
CLEANUP_S = 15.0
"""How long the agents and the controller may take to remove the drill's resources."""
NAMESPACE, PORT_OF = WORKLOAD_THINGS = ("namespace", "port of")
"""The resources that an attached workload has on its host, as named by `residue`."""


class FinalTestbed(HasTestbed, Protocol):
    """The testbed properties that this module needs."""

    @property
    def gateway_port(self) -> str:
        """Logical port that the active gateway claims."""


def collect_final(
    lab: Lab, api: Api, testbed: FinalTestbed, *, realise_s: float = 30.0, phases: Phases | None = None
) -> Final:
    """Collect the final state before the testbed is removed. This takes seconds, so call it in a thread."""
    phases = phases or Phases()
    with phases.measure("wait until realised"):
        realised = _realised(api, realise_s)
    with phases.measure("audit"):
        plan_changes = _plan_changes(api)
    with phases.measure("compare members"), ThreadPoolExecutor(1) as pool:
        pending = pool.submit(_arp_responders, lab, testbed)
        contents = asyncio.run(_contents(lab))
        responders = pending.result()
    nb = _first_tables(contents[Database.NB])
    with phases.measure("who responders"):
        active, responders = _active_gateways(lab, testbed, _first_tables(contents[Database.SB]), responders)
    return Final(
        members={
            database.short: {member.node: member.to_json() for member in members}
            for database, members in contents.items()
        },
        objects=_try_request(lambda: _declared(api)),
        nb_objects=None if nb is None else nb_writes(nb),
        realised=realised,
        plan_changes=plan_changes,
        arp=_neighbors(lab, testbed),
        answers=responders,
        active=active,
    )


def residue(lab: Lab, api: Api, *, timeout_s: float = CLEANUP_S, kept: Collection[str] = ()) -> list[str]:
    """Return the drill's remaining resources except `kept` (an earlier result), after waiting for their removal."""
    for _ in attempts(timeout_s, RETRY_S):
        if not (left := [thing for thing in _leftovers(lab, api) if thing not in kept]):
            break
    return left


def nb_writes(tables: Tables) -> dict[str, list[int]]:
    """Return the written ports in NB: object name -> the write numbers in its rows."""
    found: dict[str, list[int]] = {}
    for row in tables["Logical_Switch_Port"].values():
        for address in _members(row["addresses"]):
            number = writer.number_of(str(address).partition(" ")[0])
            if number is not None:
                found.setdefault(str(row["name"]), []).append(number)
    return found


async def _contents(lab: Lab) -> dict[Database, list[MemberContent]]:
    found = await asyncio.gather(
        *(wait_until_equal(database, _centrals(lab), timeout_s=EQUAL_S) for database in Database)
    )
    return dict(zip(Database, found, strict=True))


def _centrals(lab: Lab) -> list[Node]:
    return [node for node in lab.nodes.values() if node.spec and Role.CENTRAL in node.spec.roles]


def _first_tables(members: Sequence[MemberContent]) -> Tables | None:
    return next((member.tables for member in members if not member.error), None)


def _realised(api: Api, timeout_s: float) -> str:
    body = {"revision": None, "timeout_s": timeout_s}
    response = _try_request(lambda: api.post("/v1/wait", body, timeout_s=timeout_s + 10))
    return "unknown" if response is None else str(response["state"])


def _plan_changes(api: Api) -> int | None:
    """Return the number of changes that a full audit finds, retrying while it is nonzero or no controller is active."""
    for _ in attempts(AUDIT_S, RETRY_S):
        response = _try_request(lambda: api.get("/v1/audit", timeout_s=COMMAND_S))
        if response is not None and not response["steps"]:
            break
    return None if response is None else int(response["steps"])


def _declared(api: Api) -> dict[str, int]:
    ports = api.get("/v1/objects", query={"kind": "Port"})["objects"]
    numbers = {str(one["name"]): writer.number_of(str(one["spec"].get("mac") or "")) for one in ports}
    return {name: number for name, number in numbers.items() if number is not None}


def _active_gateways(
    lab: Lab, testbed: FinalTestbed, sb: Tables | None, responders: dict[str, str]
) -> tuple[dict[str, str], dict[str, str]]:
    """Return the active gateway in SB and the ARP responders, retrying while they differ because of a move."""
    deadline_s = time.monotonic() + ACTIVE_GATEWAY_S
    while True:
        active = {} if sb is None else _active(sb, testbed.gateway_port)
        if (responders and set(responders.values()) <= set(active.values())) or time.monotonic() > deadline_s:
            return active, responders
        responders = _arp_responders(lab, testbed)
        sb = _first_tables(asyncio.run(wait_until_equal(Database.SB, _centrals(lab), timeout_s=0)))


def _active(sb: Tables, gateway_port: str) -> dict[str, str]:
    found = {}
    for row in sb["Port_Binding"].values():
        if row["logical_port"] == gateway_port:
            chassis = sb["Chassis"].get(str(row["chassis"][1]), {}) if row["chassis"][0] == "uuid" else {}
            found[gateway_port] = str(chassis.get("name", ""))
    return found


def _neighbors(lab: Lab, testbed: FinalTestbed) -> dict[str, str]:
    done = _try_request(lambda: lab.outside.run(["ip", "-j", "neigh", "show"], timeout_s=COMMAND_S).checked())
    entries: list[Mapping[str, Any]] = [] if done is None else json.loads(done.stdout or "[]")
    return {
        str(entry["dst"]): str(entry["lladdr"])
        for entry in entries
        if entry.get("dst") in testbed.gateway_addresses and "lladdr" in entry
    }


def _arp_responders(lab: Lab, testbed: FinalTestbed) -> dict[str, str]:
    try:
        command = arp_command(arp_arguments(lab, testbed, duration_s=ARP_S))
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
    except OvenbirdError, OSError:
        return {}
    with process:
        try:
            assert process.stdout is not None
            process.wait(COMMAND_S)
            last = json.loads((process.stdout.read().splitlines() or [b"{}"])[-1]).get("last", {})
        except subprocess.TimeoutExpired:
            return {}
        finally:
            process.kill()
    return {address: node_of(response["port"]) for address, response in last.items()}


def _leftovers(lab: Lab, api: Api) -> list[str]:
    left = []
    try:
        attachments = api.get("/v1/attachments")["attachments"]
        left += [f"attachment {one['port']}" for one in attachments if _is_ours(one["port"])]
        left += [f"{one['kind']}/{one['name']}" for one in api.get("/v1/objects")["objects"] if _is_ours(one["name"])]
    except OvenbirdError as error:
        left.append(f"unknown: {error.message}")
    for node in lab.nodes.values():
        if node.spec and Role.COMPUTE in node.spec.roles and node.is_up:
            left += _leftovers_on(node)
    tables = asyncio.run(_nb_tables(lab))
    for table in ("Logical_Switch", "Logical_Router", "Logical_Switch_Port", "Logical_Router_Port"):
        left += [f"NB {table} {row['name']}" for row in tables.get(table, {}).values() if _is_ours(row["name"])]
    return sorted(left)


def _leftovers_on(node: Node) -> list[str]:
    namespaces = _lines(node, ["ip", "netns", "list"])
    ports = _lines(node, ["ovs-vsctl", "--timeout=5", "--bare", "--columns=external_ids", "list", "Port"])
    left = [f"{NAMESPACE} {line.split()[0]} on {node.name}" for line in namespaces if _is_ours(line)]
    attached = re.findall(rf"attachment:({re.escape(PREFIX)}[\w-]*)", "\n".join(ports))
    return left + [f"{PORT_OF} {port} on {node.name}" for port in sorted(set(attached))]


def _lines(node: Node, command: Sequence[str]) -> list[str]:
    done = _try_request(lambda: node.run(command, timeout_s=COMMAND_S))
    return [] if done is None else done.stdout.splitlines()


async def _nb_tables(lab: Lab) -> Tables:
    return _first_tables(await wait_until_equal(Database.NB, _centrals(lab), timeout_s=0)) or {}


def _is_ours(name: object) -> bool:
    return str(name).startswith(PREFIX)


def _members(wire: Any) -> list[Any]:
    return list(wire[1]) if isinstance(wire, list) and wire[0] == "set" else [wire]


def _try_request[T](request: Callable[[], T]) -> T | None:
    try:
        return request()
    except OvenbirdError:
        return None
