"""Generates BIRD's configuration for a routed gateway, and parses its replies. Pure.

BIRD learns the gateway's routes from one kernel table, advertises them to its neighbors, and installs their default
route in the same table. It never touches another table, and advertises only our routes.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass

from ovenbird.model.cluster import Bfd, Bgp
from ovenbird.model.reports.facts import CheckResult, State
from ovenbird.plan.bgp.routes import PROTOCOL, TABLE

ESTABLISHED = "Established"
_PROTOCOL_LINE, _DETAIL_LINE = "1002", "1006"
"""BIRD's reply codes (doc/reply_codes in its source)."""
_BFD_DOWN = re.compile(r"BFD|Received: (Cease|Unknown error 6\.10)$")
"""A neighbor whose own BFD has timed out sends a Cease without a subcode, or with that of RFC 9384."""
_LOGGED = "{ info, warning, error, fatal, bug, auth }"


@dataclass(frozen=True, slots=True)
class Session:
    """One BGP session as BIRD sees it."""

    address: str
    """The neighbor's address."""
    state: str
    """The state name of RFC 4271, 8.2.2, or "Down" or similar if no connection is being attempted."""
    imported: int = 0
    """The number of routes imported from the neighbor. Only default routes are imported."""
    error: str = ""
    """Why the session is down, if BIRD reports a reason."""

    @property
    def is_up(self) -> bool:
        """Whether the session is established."""
        return self.state == ESTABLISHED


def configuration(bgp: Bgp, router_id: str, tunnels: Bfd, log: str, *, use_syslog: bool = False) -> str:
    """Return the configuration file. The BFD timers of `tunnels` apply unless `bgp` has its own.

    A session is retried after about a second instead of up to two minutes, because a gateway is useless without one.
    """
    bfd = bgp.bfd or tunnels
    timers = f"min rx interval {bfd.min_rx_ms} ms; min tx interval {bfd.min_tx_ms} ms; multiplier {bfd.mult};"
    parts = [
        "# Written by ovenbird; changes are lost.",
        f'log "{log}" {_LOGGED};',
        *([f"log syslog {_LOGGED};"] if use_syslog else []),
        f"router id {router_id};",
        "timeformat protocol iso short;",
        "protocol device {\n    scan time 5;\n}",
        "protocol kernel carried {\n"
        "    learn;\n"
        f"    kernel table {TABLE};\n"
        "    scan time 5;\n"
        "    merge paths on;\n"
        "    ipv4 {\n"
        f"        import filter {{ if krt_source = {PROTOCOL} && net != 0.0.0.0/0 then accept; reject; }};\n"
        "        export filter { if source = RTS_BGP then accept; reject; };\n"
        "    };\n}",
        f'protocol bfd {{\n    interface "*" {{ {timers} }};\n    multihop {{ {timers} }};\n}}',
        *(
            f"protocol bgp n{number} {{\n"
            f"    local as {bgp.asn};\n"
            f"    neighbor {neighbor.address} as {neighbor.asn};\n"
            + (f'    password "{neighbor.password}";\n' if neighbor.password else "")
            + "    bfd on;\n"
            "    connect delay time 1;\n"
            "    connect retry time 2;\n"
            "    error wait time 1, 1;\n"
            "    hold time 9;\n"
            "    graceful restart off;\n"
            "    ipv4 {\n"
            "        next hop self;\n"
            "        import filter { if net = 0.0.0.0/0 then accept; reject; };\n"
            '        export filter { if proto = "carried" then accept; reject; };\n'
            "    };\n}"
            for number, neighbor in enumerate(bgp.neighbors, 1)
        ),
    ]
    return "\n".join(parts) + "\n"


def read_sessions(answer: Iterable[tuple[str, str]]) -> tuple[Session, ...]:
    """Parse the BGP sessions from the reply to `show protocols all`, given as (code, text) lines."""
    found: list[Session] = []
    name = state = address = error = ""
    imported = 0

    def close() -> None:
        if address:
            found.append(Session(address, state, imported, error))

    for code, text in answer:
        words = text.split()
        if code == _PROTOCOL_LINE:
            close()
            name, address, error, imported = "", "", "", 0
            if len(words) > 3 and words[1] == "BGP":
                # The columns are name, protocol, table, state, since, and BGP's own state.
                name, state = words[0], words[5] if len(words) > 5 else words[3].capitalize()
        elif code == _DETAIL_LINE and name:
            key, _, value = text.strip().partition(":")
            match key:
                case "Neighbor address":
                    address = value.strip()
                case "Last error":
                    error = value.strip()
                case "Routes":
                    imported = int(value.split()[0])
    close()
    return tuple(found)


def uplink_finding(sessions: Iterable[Session]) -> CheckResult:
    """Check that at least one neighbor has an established session and sends a default route."""
    sessions = tuple(sessions)
    if working := [each.address for each in sessions if each.is_up and each.imported]:
        return CheckResult(State.OK, f"BGP with {', '.join(working)}")
    return CheckResult(State.BAD, "; ".join(_session_problem(each) for each in sessions) or "BIRD has no BGP neighbor")


def ended_by_bfd(before: Iterable[Session], now: Iterable[Session]) -> list[str]:
    """Return the neighbors that had a default route until BFD ended their session."""
    working = {session.address for session in before if session.is_up and session.imported}
    return [one.address for one in now if one.address in working and not one.is_up and _BFD_DOWN.search(one.error)]


def _session_problem(session: Session) -> str:
    if session.is_up:
        return f"{session.address} sends no default route"
    # Omit the state: it cycles through Active, Connect and OpenSent, and each change would cause a new report.
    return f"no BGP session with {session.address}" + (f" ({session.error})" if session.error else "")
