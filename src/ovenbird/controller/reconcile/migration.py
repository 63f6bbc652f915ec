"""Finishes live migrations: a port whose guest has arrived on its second host is requested only there (ADR 0042).

OVN leaves the first host as the port's main chassis. Distributed floating IPs, virtual IPs and the health checks of
load balancers work only on that one.
"""

import time
from collections.abc import Callable, Iterable, Mapping

from ovenbird.controller.ovn.nb_watch import NbWatch
from ovenbird.controller.store.store import Store
from ovenbird.model.objects.kinds import Key, Port
from ovenbird.plan.workloads.host_workloads import Binding

UNBOUND_S = 15.0
"""A port that is unbound for this long gets both hosts again. It is briefly unbound while its main chassis changes."""

BindingsOn = Callable[[str], Mapping[str, Binding] | None]
"""Returns a host's bindings by port, or None while SB cannot be read."""


class Arrivals:
    """The arrived guests that the reconciler compiles ports with."""

    def __init__(self, store: Store, nb: NbWatch, bindings_on: BindingsOn) -> None:
        self._store, self._nb, self._bindings_on = store, nb, bindings_on
        self.migrating: dict[str, tuple[str, ...]] = {}
        """The ports with two hosts."""
        self._bound_s: dict[str, float] = {}
        """The ports whose guests have arrived, and when each was last known to be bound."""
        store.subscribe(lambda change: self._declared(key.name for key in change.objects if key.kind == "Port"))

    @property
    def ports(self) -> frozenset[str]:
        """The ports whose guests have arrived."""
        return frozenset(self._bound_s)

    def _declared(self, ports: Iterable[str]) -> None:
        for name in ports:
            spec = self._store.inventory.spec(Port, name)
            hosts = tuple(dict.fromkeys(spec.hosts)) if spec and not spec.holders else ()
            if self.migrating.pop(name, None) != hosts:
                self._bound_s.pop(name, None)
            if len(hosts) > 1:
                self.migrating[name] = hosts

    def take_over(self) -> None:
        """Start with the arrivals that the previous controller wrote to NB."""
        names, self._bound_s = self._store.cluster.chassis_names, {}
        self._declared([*self.migrating, *self._store.inventory.of_kind("Port")])
        for port, hosts in self.migrating.items():
            for row in self._nb.index.named("Logical_Switch_Port", port):
                if row.columns.get("options", {}).get("requested-chassis") == names.chassis(hosts[1]):
                    self._bound_s[port] = time.monotonic()

    def follow(self) -> set[Key]:
        """Read the bindings from SB, and return the ports whose guests have arrived or stopped."""
        before, now_s = self.ports, time.monotonic()
        for port, hosts in self.migrating.items():
            there = self._bindings_on(hosts[1])
            binding = None if there is None else there.get(port)
            if (binding and binding.is_activated) or (port in before and (binding or there is None)):
                self._bound_s[port] = now_s
            elif port in before and now_s - self._bound_s[port] > UNBOUND_S:
                del self._bound_s[port]
        return {Key("Port", port) for port in before ^ self.ports}
