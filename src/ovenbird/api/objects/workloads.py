"""JSON for ports in use: their host, their addresses and the state of their workload."""

from typing import cast

from ovenbird.api.objects import schemas
from ovenbird.api.objects.schemas import Attachment, FloatingAddresses, KindDetails, WorkloadStatus
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.proposals import pending_settings
from ovenbird.controller.store.records import AttachmentRecord
from ovenbird.model.errors import Unavailable
from ovenbird.model.objects.kinds import FloatingIP, Key, Network, Port
from ovenbird.ovsdb import OvsdbError, Transaction
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.ipv6 import addresses6_of
from ovenbird.plan.objects.virtual_ips import peer_groups
from ovenbird.plan.workloads.inventory import Fault, Kind, State, Workload, WorkloadInventory

READ_S = 2.0


def attachments_json(service: ControllerService) -> list[schemas.Workload]:
    """Return every attachment."""
    running = service.running.now()
    return [attachment_json(service, each, running) for each in service.store.attachments()]


def attachment_json(
    service: ControllerService, each: AttachmentRecord, running: WorkloadInventory | None = None
) -> schemas.Workload:
    """Return an attachment together with the addresses of its port.

    The agent's status refers to the declaration at the time of its report. If the declaration has changed since, the
    attachment is shown as pending until the agent has reconfigured the workload, even if that agent is down.
    """
    inventory, answer = service.store.inventory, stored_attachment(each)
    lacks = pending_settings(each, inventory, service.cluster.underlay_mtu)
    if lacks and each.status.get("state") == "attached":
        detail = f"{each.status.get('detail', '')}: not yet applied: {lacks}"
        answer["status"] = {**answer["status"], "state": State.PENDING, "detail": detail}
    running = running or service.running.now()
    seen = running.find(each.node, each.port)
    if seen is not None and (seen.state is State.WAITING or seen.fault not in (None, Fault.ATTACH_FAILED)):
        answer["status"] = {**answer["status"], **_status(seen)}
    why = running.down.get(each.node)
    if why is not None:
        answer["status"] = {
            **answer["status"],
            "state": State.UNKNOWN,
            "detail": f"{each.node} is down or unreachable: {why}",
        }
    return _with_addresses(answer, inventory)


def stored_attachment(record: AttachmentRecord) -> Attachment:
    """Return an attachment with the spec and the status that are stored as JSON. Its enums are plain strings."""
    return cast("Attachment", record.to_json())


def _with_addresses(attachment: Attachment, inventory: InventoryView) -> schemas.Workload:
    """Add a port's network, addresses and floating IPs, if the port is declared."""
    port = inventory.get(Key("Port", attachment["port"]))
    if port is None or not isinstance(port.spec, Port):
        return cast("schemas.Workload", attachment)
    return {
        **attachment,
        "network": port.spec.network,
        "addresses": [port.assigned.address, *addresses6_of(port, inventory)],
        "floating_ips": floating_ips(port.name, inventory),
    }


def guests_json(service: ControllerService) -> list[schemas.Workload]:
    """Return the workloads that other systems plugged in, in the form of attachments. Raises Unavailable."""
    running = service.running.now()
    if running.unreadable:
        raise Unavailable(f"SB: {running.unreadable}", code="no_southbound", hint="see `ovenbird status`")
    return [
        _with_addresses(
            {"port": each.port, "node": each.host, "spec": {"type": each.kind.value}, "status": _status(each)},
            service.store.inventory,
        )
        for each in sorted(running.workloads(), key=lambda each: each.port)
        if each.kind is not Kind.ATTACHMENT
    ]


def _status(each: Workload) -> WorkloadStatus:
    found: WorkloadStatus = {"state": each.state}
    if detail := f"{each.detail}: {each.hint}" if each.hint else each.detail:
        found["detail"] = detail
    if each.fault:
        found["fault"] = each.fault
    return found


def port_json(service: ControllerService, name: str) -> KindDetails:
    """Return the fields that a Port has in addition to those of every object."""
    inventory, attachment = service.store.inventory, service.store.state.attachments.get(name)
    port = inventory.spec(Port, name)
    network = inventory.spec(Network, port.network) if port else None
    shown = attachment_json(service, attachment) if attachment is not None else None
    return {
        "attachment": {"node": shown["node"], "spec": shown["spec"], "status": shown["status"]} if shown else None,
        "floating_ips": floating_ips(name, inventory),
        "security_groups": list(peer_groups(port, network, inventory)) if port and network else [],
    }


async def where_bound(service: ControllerService, port: str) -> KindDetails:
    """Return the host that a port is bound to and, for a virtual IP, the port that holds it.

    This includes guests that Ovenbird did not attach. "" means unbound, and None means unknown.
    """
    txn = Transaction()
    txn.select("Port_Binding", where=[("logical_port", "==", port)], columns=["chassis", "virtual_parent"])
    try:
        rows = (await service.sb.client.transact(txn, timeout_s=READ_S)).rows(0)
    except OvsdbError:
        return {"host": None}
    names = {row.uuid: name for name, row in service.sb.chassis().items()}
    row = next(iter(rows), None)
    found: KindDetails = {"host": names.get(row["chassis"] or "", "") if row else ""}
    spec = service.store.inventory.spec(Port, port)
    if spec is not None and spec.holders:
        found["held_by"] = (row["virtual_parent"] or "") if row else ""
    return found


def floating_ips(port: str, view: InventoryView) -> list[FloatingAddresses]:
    """Return the names and addresses of a port's floating IPs."""
    found: list[FloatingAddresses] = []
    for key in sorted(view.users(Key("Port", port))):
        each = view.get(key)
        if each is not None and isinstance(each.spec, FloatingIP):
            addresses = [address for address in (each.assigned.address, each.spec.address6) if address]
            found.append({"name": each.name, "addresses": addresses})
    return found
