"""Podman's network driver `ovenbird`: a netavark plugin, which gets JSON on stdin and prints JSON.

It runs for each start of a container, so it must import only the client.
"""

import json
import subprocess
import sys
from collections.abc import Mapping, Sequence
from typing import Any

from ovenbird import __version__
from ovenbird.client.containers import NO_AGENT, call_agent
from ovenbird.model.errors import OvenbirdError, UserError, one_line

type Message = Mapping[str, Any]

_OPTIONS = "network", "port"
_UNSUPPORTED = {"subnets": "--subnet", "routes": "--route", "network_dns_servers": "--dns", "internal": "--internal"}


def create(network: Message) -> Message:
    """Return the configuration of a new network. Podman must not assign addresses, or run its own DNS server."""
    if given := next((option for key, option in _UNSUPPORTED.items() if network.get(key)), None):
        raise UserError(f"{given} cannot be used with this driver", hint="the declared Network has these settings")
    if unknown := sorted(set(network.get("options") or ()).difference(_OPTIONS)):
        raise UserError(f"unknown option {unknown[0]!r}", hint="the options are network=NAME and port=NAME")
    return {**network, "dns_enabled": False, "ipam_options": {"driver": "none"}}


def _request(namespace: str, asked: Message) -> dict[str, Any]:
    own, shared = asked["network_options"], asked["network"].get("options") or {}
    return {
        "namespace": namespace,
        "port": (own.get("options") or {}).get("port") or shared.get("port") or asked["container_name"],
        "network": shared.get("network") or ("" if "port" in shared else asked["network"]["name"]),
        "interface": own["interface_name"],
        "mac": own.get("static_mac") or "",
        "addresses": own.get("static_ips") or [],
    }


def setup(namespace: str, asked: Message) -> Message:
    """Connect a container, and return its status block."""
    found = call_agent("connect", _request(namespace, asked))
    if asked.get("port_mappings"):  # they may be meant for another network of the container
        _warn("ports are not published on this network; declare a LoadBalancer or a FloatingIP instead")
    if not found["forwards"]:
        _warn(f"Port/{found['port']} does not forward yet; see `ovenbird status`")
    subnets = [{"ipnet": each["address"], "gateway": each["gateway"] or None} for each in found["addresses"]]
    return {
        "dns_server_ips": found["dns"],
        "dns_search_domains": [found["domain"]] if found["domain"] else [],
        "interfaces": {found["interface"]: {"mac_address": found["mac"], "subnets": subnets}},
    }


def teardown(namespace: str, asked: Message) -> None:
    """Disconnect a container. Without the agent, delete its interface; the next agent removes the rest."""
    request = _request(namespace, asked)
    try:
        call_agent("disconnect", request, wait_s=0)
    except OvenbirdError as error:
        if error.code != NO_AGENT:
            raise
        words = "nsenter", f"--net={namespace}", "ip", "link", "delete", "dev", request["interface"]
        subprocess.run(words, capture_output=True, check=False, timeout=30)


def _warn(text: str) -> None:
    sys.stderr.write(f"ovenbird: warning: {text}\n")


def _run(words: Sequence[str]) -> Message | None:
    match words:
        case ["info"]:
            return {"version": __version__, "api_version": "1.0.0"}
        case ["create"]:
            return create(json.load(sys.stdin.buffer))
        case ["setup", namespace]:
            return setup(namespace, json.load(sys.stdin.buffer))
        case ["teardown", namespace]:
            teardown(namespace, json.load(sys.stdin.buffer))
            return None
    raise UserError("this is a plugin for Podman", hint="see `ovenbird docs containers`")


def main() -> int:
    """Run one command of the plugin, and return the exit status."""
    try:
        reply, status = _run(sys.argv[1:]), 0
    except OvenbirdError as error:
        reply, status = {"error": one_line(error)}, error.exit_status
    if reply is not None:
        json.dump(reply, sys.stdout)
    return status
