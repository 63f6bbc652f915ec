"""The faults of live drills. Each describes itself, has a preflight check, and leaves nothing to heal.

They are routine operations: draining and undraining a gateway, and a graceful restart of ovn-controller by its agent. A
fault must not be injected if `refusal` returns a reason.
"""

import subprocess
from dataclasses import dataclass, field
from typing import Any, Protocol

from ovenbird.model.errors import Refused
from ovenbird_lab.drill.live import guard
from ovenbird_lab.drill.live.host import LiveHost
from ovenbird_lab.drill.load.testbed import Api
from ovenbird_lab.lab.process import Process

OVN_CONTROLLER = "ovn-controller"
COMMAND_TIMEOUT_S = 10.0
RESTART_TIMEOUT_S = 30.0
MARGIN_S = 60.0
"""Time allowed for a failback in addition to the hold-down."""
LIMIT_S = 120.0
"""The guard process undrains the gateway after this time at the latest."""
MANUAL = "manual"
DEFAULT_DELAY_S = 60.0


class LiveFault(Protocol):
    """The interface that the live drill runner requires of a fault."""

    hold_s: float

    @property
    def target(self) -> str:
        """The name of the affected host."""

    def describe(self) -> str:
        """Return a one-line description of the fault and its target."""

    def refusal(self) -> str:
        """Return why the fault is unsafe now, or "" if it is safe."""

    def inject(self) -> None:
        """Inject the fault."""

    def took_effect(self) -> bool:
        """Check once whether the fault has taken effect."""

    def heal(self) -> None:
        """Undo the fault. Idempotent."""

    def is_back(self) -> bool:
        """Check once whether the original state is restored."""

    def return_timeout_s(self) -> float:
        """Return the time allowed for recovery."""


@dataclass
class Noop:
    """The fault of the `noop` drill, which does nothing."""

    target: str
    hold_s: float = 5.0

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return "nothing"

    def refusal(self) -> str:
        """Return "": doing nothing is always safe."""
        return ""

    def inject(self) -> None:
        """Do nothing."""

    def took_effect(self) -> bool:
        """Return True: there is no effect to wait for."""
        return True

    def heal(self) -> None:
        """Do nothing."""

    def is_back(self) -> bool:
        """Return True: nothing has changed."""
        return True

    def return_timeout_s(self) -> float:
        """Return a minimal timeout."""
        return 1.0


@dataclass
class ControllerRestart:
    """A graceful exit of this host's ovn-controller. The agent restarts it, and the flows stay installed."""

    host: LiveHost
    hold_s: float = 0.0
    victim: Process | None = None

    @property
    def target(self) -> str:
        """Name of this host."""
        return self.host.name

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"graceful restart of {OVN_CONTROLLER} on {self.host.name}"

    def refusal(self) -> str:
        """Refuse if ovn-controller is not running, or if there is no agent to restart it."""
        self.victim = self.host.daemon(OVN_CONTROLLER)
        if self.victim is None:
            return f"{OVN_CONTROLLER} is not running on this host"
        return "" if self.host.agent() else "this host's agent is not running, so ovn-controller would not be restarted"

    def inject(self) -> None:
        """Stop the daemon as a package upgrade does. `--restart` keeps its chassis and its flows."""
        assert self.victim is not None
        self._appctl("exit", "--restart")

    def took_effect(self) -> bool:
        """Return whether the process has exited."""
        return self.victim is None or not self.victim.is_alive

    def heal(self) -> None:
        """Do nothing: the agent restarts the daemon."""

    def is_back(self) -> bool:
        """Return whether a new process is running and connected to SB."""
        found = self.host.daemon(OVN_CONTROLLER)
        if found is None or found == self.victim:
            return False
        self.victim, before = found, self.victim
        try:
            return self._appctl("connection-status").strip() == "connected"
        finally:
            self.victim = before

    def return_timeout_s(self) -> float:
        """Return a generous timeout; a restart takes one or two seconds."""
        return RESTART_TIMEOUT_S

    def _appctl(self, *command: str) -> str:
        assert self.victim is not None
        control = self.host.layout.ovn_run / f"{OVN_CONTROLLER}.{self.victim.inner_pid}.ctl"
        words = ["ovs-appctl", "-T", "5", "-t", str(control), *command]
        done = subprocess.run(words, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, check=False)
        return done.stdout


@dataclass
class GatewayDrain:
    """Drains a gateway through the API and undrains it afterwards."""

    host: LiveHost
    api: Api
    target: str = ""
    """The gateway to drain. If empty, the only gateway with active routers is used."""
    hold_s: float = 5.0
    active_routers: list[str] = field(default_factory=list)
    _guard: subprocess.Popen[bytes] | None = None

    def describe(self) -> str:
        """Return a one-line description of the fault."""
        return f"drain of gateway {self.target} (active routers: {', '.join(self.active_routers) or 'none'})"

    def refusal(self) -> str:
        """Refuse if a router would not fail back automatically, or if the API would reject the drain."""
        response = self._get_gateways()
        if not self.target:
            busy = [one["name"] for one in response["gateways"] if one["carries"]]
            if len(busy) != 1:
                return (
                    f"select a gateway with --gateway NAME; gateways with active routers: {', '.join(busy) or 'none'}"
                )
            self.target = busy[0]
        gateway = next((one for one in response["gateways"] if one["name"] == self.target), None)
        if gateway is None:
            return f"there is no gateway {self.target}"
        self.active_routers = list(gateway["carries"])
        return self._blocker(gateway, [one for one in response["routers"] if one["name"] in self.active_routers])

    def inject(self) -> None:
        """Drain the gateway, after starting a guard process that undrains it even if this process dies."""
        self._guard = guard.start(self.host.sockets, LIMIT_S)
        guard.record_drain(self.target)
        self.api.post("/v1/gateways/drain", {"node": self.target})

    def took_effect(self) -> bool:
        """Return whether no router is active on the gateway."""
        return not any(one["carries"] for one in self._get_gateways()["gateways"] if one["name"] == self.target)

    def heal(self) -> None:
        """Undrain the gateway and stop the guard process."""
        guard.undrain_recorded(self.host.sockets)
        if self._guard is not None and self._guard.stdin is not None:
            self._guard.stdin.close()
            self._guard.wait(COMMAND_TIMEOUT_S)
            self._guard = None

    def is_back(self) -> bool:
        """Return whether all of the gateway's routers have failed back."""
        carries = {
            name for one in self._get_gateways()["gateways"] if one["name"] == self.target for name in one["carries"]
        }
        return set(self.active_routers) <= carries

    def return_timeout_s(self) -> float:
        """Return the longest hold-down of the gateway's routers, plus a margin."""
        return MARGIN_S + max((self._delay_s(name) for name in self.active_routers), default=0.0)

    def _blocker(self, gateway: dict[str, Any], routers: list[dict[str, Any]]) -> str:
        if gateway["drained"]:
            return f"{self.target} is already drained, and not by this drill"
        if not routers:
            return f"no router is active on {self.target}, so draining it would have no effect"
        for router in routers:
            if router["home"] != self.target or router["failback"] == MANUAL:
                why = (
                    "its failback is manual"
                    if router["failback"] == MANUAL
                    else f"its preferred gateway is {router['home']}"
                )
                return f"router {router['name']} would not fail back to {self.target} automatically: {why}"
        try:
            self.api.post("/v1/gateways/drain", {"node": self.target, "dry_run": True})
        except Refused as error:
            return error.message
        return ""

    def _get_gateways(self) -> dict[str, Any]:
        return self.api.get("/v1/gateways", timeout_s=5.0)

    def _delay_s(self, router: str) -> float:
        gateways = self.api.get(f"/v1/objects/Router/{router}")["spec"].get("gateways") or {}
        return float(gateways.get("failback_delay_s") or DEFAULT_DELAY_S)
