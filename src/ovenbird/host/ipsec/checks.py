"""Checks whether this host could encrypt its tunnels. It changes nothing."""

import asyncio
import random
import shutil
import socket
from contextlib import suppress
from pathlib import Path

from ovenbird.model.cluster import IKE_PORT
from ovenbird.model.errors import OvenbirdError, Problem
from ovenbird.model.reports.ipsec import MAX_PEERS, IpsecCheckReport, IpsecCheckRequest
from ovenbird.plan.ipsec.stages import OFFLOAD, OFFLOAD_HINT
from ovenbird.plan.ipsec.strongswan import PLUGINS
from ovenbird.process.command import run
from ovenbird.process.waiting import async_attempts

PROGRAM = "charon-systemd"
PACKAGES = ("charon-systemd", "libstrongswan-standard-plugins")
PROBE_S, PROBE_INTERVAL_S = 6.0, 0.5
"""All hosts probe at the same time, but do not receive the request at the same moment."""
_DEBIAN_PLUGINS = Path("/usr/lib/ipsec/plugins")
_IP_HEADER_BYTES, _SMALL_BYTES = 20, 64
_IP_MTU_DISCOVER, _IP_PMTUDISC_PROBE = 10, 3
_READ_OFFLOAD = "ovs-vsctl --timeout=3 --if-exists get Open_vSwitch . other_config:hw-offload"
_TRIAL_SA = f"src 127.0.0.1 dst 127.0.0.1 proto esp spi 256 aead rfc4106(gcm(aes)) 0x{'01' * 36} 128"


def package_problem() -> Problem | None:
    """Return which part of strongSwan is missing."""
    hint = f"run `apt install {' '.join(PACKAGES)}`"
    if shutil.which(PROGRAM) is None:
        return Problem(message=f"strongSwan ({PROGRAM}) is not installed", hint=hint)
    for plugin in PLUGINS if _DEBIAN_PLUGINS.is_dir() else ():
        if not (_DEBIAN_PLUGINS / f"libstrongswan-{plugin}.so").exists():
            return Problem(message=f"strongSwan's plugin {plugin} is not installed", hint=hint)
    return None


async def system_problems() -> list[Problem]:
    """Return what the packages, the kernel and the switch lack. The kernel is tried in an empty network namespace."""
    problems = [problem] if (problem := package_problem()) else []
    try:
        await run("unshare", "--net", "ip", "xfrm", "state", "add", *_TRIAL_SA.split())
    except OvenbirdError as error:
        message = f"the kernel cannot use ESP with AES-GCM: {(error.evidence or error.message).rstrip('.')}"
        hint = "it needs the modules xfrm_user, esp4 and gcm; check that /etc/modprobe.d does not disable them"
        problems.append(Problem(message=message, hint=hint))
    with suppress(OvenbirdError):  # Open vSwitch does not run yet
        if "true" in (await run(*_READ_OFFLOAD.split())).lower():
            problems.append(Problem(message=OFFLOAD, hint=OFFLOAD_HINT))
    return problems


async def check_host(name: str, request: IpsecCheckRequest) -> IpsecCheckReport:
    """Check the system, and exchange probes with the other hosts of the request."""
    if problems := await system_problems():
        return IpsecCheckReport(id=request.id, trouble="; ".join(problem.render() for problem in problems))
    own = request.endpoints[name]
    peers = {endpoint: peer for peer, endpoint in request.endpoints.items() if peer != name}
    try:
        ike, esp = await _exchange_probes(own, random.sample([*peers], len(peers)), request)  # spreads the load
    except OSError as error:
        trouble = f"cannot listen on UDP port {IKE_PORT} of {own}: {error.strerror} (see `ss -ulpn` and `ip address`)"
        return IpsecCheckReport(id=request.id, trouble=trouble)

    def names(endpoints: set[str]) -> tuple[str, ...]:
        return tuple(sorted(peers[endpoint] for endpoint in endpoints)[:MAX_PEERS])

    return IpsecCheckReport(
        id=request.id,
        no_ike=names(peers.keys() - ike),
        no_esp=names(peers.keys() - esp),
        only_small_esp=names({endpoint for endpoint in peers if 0 < esp.get(endpoint, 0) < request.packet_bytes}),
    )


async def _exchange_probes(
    own: str, peers: list[str], request: IpsecCheckRequest
) -> tuple[dict[str, int], dict[str, int]]:
    """Return the size of the largest probe from each address, for the IKE port and for ESP."""
    token = request.id.encode()
    ike_sizes, esp_sizes = dict[str, int](), dict[str, int]()
    with (
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as ike,
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender,  # a firewall must not take a probe for a reply
        socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ESP) as esp,
    ):
        for endpoint, port in ((ike, IKE_PORT), (sender, 0), (esp, 0)):
            endpoint.setblocking(False)
            endpoint.bind((own, port))
        esp.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _IP_PMTUDISC_PROBE)
        probes = ((sender, _SMALL_BYTES), (esp, _SMALL_BYTES), (esp, request.packet_bytes - _IP_HEADER_BYTES))
        loop = asyncio.get_running_loop()
        loop.add_reader(ike, _receive, ike, token, ike_sizes)
        loop.add_reader(esp, _receive, esp, token, esp_sizes)
        try:
            async for _ in async_attempts(PROBE_S if peers else 0, PROBE_INTERVAL_S):
                for peer in peers:
                    for endpoint, size_bytes in probes:
                        with suppress(OSError):  # the peer reports it
                            endpoint.sendto(token.ljust(size_bytes), (peer, IKE_PORT))
                    await asyncio.sleep(0)
        finally:
            loop.remove_reader(ike)
            loop.remove_reader(esp)
    return ike_sizes, esp_sizes


def _receive(endpoint: socket.socket, token: bytes, sizes: dict[str, int]) -> None:
    with suppress(OSError):
        packet, (source, _) = endpoint.recvfrom(1 << 16)
        if token in packet:
            sizes[source] = max(sizes.get(source, 0), len(packet))
