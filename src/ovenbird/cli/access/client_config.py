"""The configuration of a client, ready to paste."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from shlex import quote
from typing import Any

FILES = ("ca.pem", "cert.pem", "key.pem")


def configuration(client: Mapping[str, Any], directory: Path) -> str:
    """Return the settings in the syntax of the client's system."""
    ca, certificate, key = (str(directory / name) for name in FILES)
    connections: Mapping[str, str] = client["connections"]
    match client["system"]:
        case "neutron":
            lines = ["# for ml2_conf.ini", "[ovn]"]
            for database, connection in connections.items():
                settings = {"connection": connection, "private_key": key, "certificate": certificate, "ca_cert": ca}
                lines += [f"ovn_{database}_{name} = {value.replace('$', '$$')}" for name, value in settings.items()]
            return "\n".join([*lines, f"ovsdb_probe_interval = {1000 * client['probe_s']}"])
        case "incus":
            files = {"ca_cert": ca, "client_cert": certificate, "client_key": key}
            words = [f'network.ovn.{name}="$(cat {quote(file)})"' for name, file in files.items()]
            return " \\\n  ".join(
                ["incus config set", f"network.ovn.northbound_connection={connections['nb']}", *words]
            )
    keys = f"-p {quote(key)} -c {quote(certificate)} -C {quote(ca)}"
    return "\n".join(f"ovn-{database}ctl --db={remotes} {keys} show" for database, remotes in connections.items())
