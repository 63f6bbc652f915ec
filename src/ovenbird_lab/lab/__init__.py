"""A lab is a complete cluster on one machine. Each host is a set of namespaces that runs the production agent."""

from pathlib import Path

from ovenbird_lab.lab.state import StateFile, names


def labs_up() -> list[str]:
    """Return the names of the labs that have at least one running node."""
    found = []
    for name in names():
        known = StateFile(name).processes()
        if known is not None and any(init.is_alive for init in known[1].values()):
            found.append(name)
    return found


def central_sockets(name: str) -> list[Path]:
    """Return the API socket paths of a lab's central nodes. Raises `UserError` if the lab does not exist."""
    return [Path(f"/proc/{init.pid}/root/run/ovenbird/api.sock") for init in StateFile(name).central_inits()]
