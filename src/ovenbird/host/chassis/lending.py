"""Transfers a gateway's copy of SB to a compute host that has lost its flows while SB is down (ADR 0052).

After the handshake of the replication protocol, the gateway sends an `Offer` as a line of JSON. If the host answers
with a line, the gateway sends the size of the file in eight bytes, and the file.
"""

from __future__ import annotations

import asyncio
import json
import os
import random
import socket
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from ovenbird.host.wire.replication_protocol import BROKEN, Channel, connect
from ovenbird.model.cluster import SB_COPY_PORT, Cluster, Database, Host, Role
from ovenbird.model.errors import OvenbirdError, Unavailable
from ovenbird.model.lenient_json import from_json, to_json
from ovenbird.model.untrusted_json import read_object
from ovenbird.ovsdb import OvsdbError, Tls
from ovenbird.plan.chassis.southbound_path import Offer, choose_lenders
from ovenbird.process.command import run

OFFER_S, TRANSFER_S = 10.0, 120.0
CHUNK_BYTES, MAX_TRANSFERS = 1 << 16, 2
_IP_FREEBIND = 15


async def lend(
    cluster: Callable[[], Cluster], own: Host, tls: Tls, offer: Callable[[], Awaitable[Offer]], file: Path
) -> None:
    """Serve the other chassis on both networks until cancelled."""
    turns = asyncio.Semaphore(MAX_TRANSFERS)  # a failover on this gateway needs the agent too

    async def serve(channel: Channel) -> None:
        address = (channel.writer.get_extra_info("peername") or ("",))[0]
        peers = (host for host in cluster().hosts if host.is_chassis and address in (host.address, host.endpoint))
        with closing(channel), suppress(*BROKEN, OvsdbError, OvenbirdError):
            if peer := next(peers, None):
                async with asyncio.timeout(TRANSFER_S):
                    await channel.accept(cluster(), tls, peer)
                    channel.writer.write(json.dumps(to_json(await offer())).encode() + b"\n")
                    if await channel.reader.readline():
                        async with turns:
                            await _send(channel, file)
                        await channel.reader.read(1)  # closing first would discard the end

    async with asyncio.TaskGroup() as group:

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            group.create_task(serve(Channel(reader, writer)))

        with ExitStack() as stack:
            for address in {own.address, own.endpoint}:
                listener = stack.enter_context(socket.socket())
                listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                listener.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
                listener.bind((address, SB_COPY_PORT))
                stack.callback((await asyncio.start_server(accept, sock=listener)).close)
            await asyncio.Event().wait()


async def _send(channel: Channel, file: Path) -> None:
    """Send the file as it is now. Its server only appends, and a reader ignores an incomplete last record."""
    with file.open("rb") as content:
        left = os.fstat(content.fileno()).st_size
        channel.writer.write(left.to_bytes(8))
        while chunk := content.read(min(left, CHUNK_BYTES)):
            left -= len(chunk)
            channel.writer.write(chunk)
            await channel.writer.drain()
            await asyncio.sleep(0)


async def borrow(cluster: Cluster, own: Host, tls: Tls, file: Path, *, cid: str, applied_cfg: int) -> str:
    """Fetch the newest copy, and return its gateway. Raises `OvenbirdError`, or one of `BROKEN`."""
    channels: dict[str, Channel] = {}
    offers: dict[str, Offer] = {}

    async def ask(gateway: Host) -> None:
        for here, there in dict.fromkeys([(own.endpoint, gateway.endpoint), (own.address, gateway.address)]):
            with suppress(*BROKEN):
                ends = replace(own, address=here), replace(gateway, address=there)
                channel = channels[gateway.name] = stack.enter_context(
                    closing(await connect(cluster, tls, *ends, SB_COPY_PORT))
                )
                async with asyncio.timeout(OFFER_S):
                    line = await channel.reader.readuntil()
                offers[gateway.name] = from_json(Offer, read_object(line.decode())) or Offer()
                return

    with ExitStack() as stack:
        await asyncio.gather(*(ask(host) for host in cluster.hosts if Role.GATEWAY in host.roles))
        lenders, why_not = choose_lenders(offers, cid, applied_cfg)
        if not lenders:
            raise Unavailable(why_not)
        await _receive(channels[lender := random.choice(lenders)], file)
    await _forbid_new_bindings(file, own.chassis_name)
    return lender


async def _receive(channel: Channel, file: Path) -> None:
    file.unlink(missing_ok=True)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.touch(mode=0o600)
    async with asyncio.timeout(TRANSFER_S):
        channel.writer.write(b"\n")
        size = int.from_bytes(await channel.reader.readexactly(8))
        with file.open("wb") as content:
            while left := size - content.tell():
                content.write(await channel.reader.readexactly(min(left, CHUNK_BYTES)))


async def _forbid_new_bindings(file: Path, chassis: str) -> None:
    """Make every port that is not bound to this chassis request one that does not exist (ovn-sb(5))."""
    (found,) = await _transact(file, {"op": "select", "table": "Chassis", "where": [["name", "==", chassis]]})
    if not found["rows"]:
        raise Unavailable(f"the copy has no chassis {chassis}")
    others = {"table": "Port_Binding", "where": [["type", "==", ""], ["chassis", "!=", found["rows"][0]["_uuid"]]]}
    option = "requested-chassis"
    mutations = [["options", "delete", ["set", [option]]], ["options", "insert", ["map", [[option, "(none)"]]]]]
    cleared = dict.fromkeys(("requested_chassis", "requested_additional_chassis"), ("set", ()))
    await _transact(
        file, {"op": "update", "row": cleared, **others}, {"op": "mutate", "mutations": mutations, **others}
    )


async def _transact(file: Path, *operations: object) -> list[dict[str, Any]]:
    request = json.dumps([Database.SB.value, *operations])
    results: list[dict[str, Any]] = json.loads(
        await run("ovsdb-tool", "transact", str(file), request, timeout_s=TRANSFER_S)
    )
    if any(result is None or "error" in result for result in results):
        raise Unavailable(f"the copy cannot be restricted: {results}")
    return results
