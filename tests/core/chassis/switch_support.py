"""What `test_switch.py` shares with other tests."""

from dataclasses import replace

from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.plan.chassis.switch import (
    BridgeView,
    Datapath,
    PortView,
    SwitchView,
    WantedPort,
    WantedSwitch,
    wanted_switch,
)

CENTRALS = tuple(Host(name=f"c{i}", address=f"10.0.0.{i}", roles=frozenset({Role.CENTRAL})) for i in (1, 2, 3))
GATEWAY = Host(
    name="g1", address="10.0.0.11", roles=frozenset({Role.GATEWAY}), uplinks={"ext": "eth1"}, underlay_interface="eth0"
)
COMPUTE = Host(name="n1", address="10.0.0.21", roles=frozenset({Role.COMPUTE}))
CLUSTER = Cluster(name="t", hosts=(*CENTRALS, GATEWAY, COMPUTE))
VM1 = WantedPort(
    name="w-vm1", mark="attachment:vm1", interface_ids={"iface-id": "vm1", "attached-mac": "02:00:00:00:00:01"}
)


def applied(wanted: WantedSwitch) -> SwitchView:
    """Return the switch as it is after the desired configuration was applied."""
    return SwitchView(
        uuid="root",
        external_ids={key: value for key, value in wanted.external_ids.items() if value is not None},
        bridges={
            bridge.name: BridgeView(
                uuid=f"bridge {bridge.name}",
                datapath_type=bridge.datapath.value,
                secure=bridge.secure,
                mac=bridge.mac,
                ports={
                    port.name: PortView(
                        uuid=f"port {port.name}",
                        mark=port.mark,
                        interface_uuid=f"interface {port.name}",
                        interface_ids=port.interface_ids,
                    )
                    for port in bridge.ports
                },
            )
            for bridge in wanted.bridges
        },
    )


def with_port(view: SwitchView, bridge: str, name: str, port: PortView | None) -> SwitchView:
    ports = {key: value for key, value in view.bridges[bridge].ports.items() if key != name}
    if port is not None:
        ports[name] = port
    return replace(view, bridges={**view.bridges, bridge: replace(view.bridges[bridge], ports=ports)})


def wanted(host: Host = GATEWAY, datapath: Datapath = Datapath.NETDEV, **more: object) -> WantedSwitch:
    return wanted_switch(CLUSTER, host, datapath, underlay_mac="02:00:00:00:00:aa", **more)  # type: ignore[arg-type]
