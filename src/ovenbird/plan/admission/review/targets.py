"""The review rule for load balancer targets whose security groups drop their connections. Pure."""

from collections.abc import Iterator

from ovenbird.model.objects.kinds import Declared, Key, LoadBalancer, Network, Port, SecurityGroup
from ovenbird.model.objects.security_groups import InRule
from ovenbird.plan.admission.findings import FieldRef
from ovenbird.plan.admission.review.concerns import Concern, Site
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.reachability import groups_of


def blocked_targets(declared: Declared, site: Site) -> Iterator[Concern]:
    """Warn about a target port that no rule allows. Health checks bypass security groups, and so do not notice it."""
    spec = declared.spec
    if not isinstance(spec, LoadBalancer):
        return
    sockets = ((target.port, target.target_port or each.port) for each in spec.ports for target in each.targets)
    for target, number in dict.fromkeys(sockets):
        for name, groups in _filtered_ports(target, site.view):
            rules = (rule for group in groups if (its := site.view.spec(SecurityGroup, group)) for rule in its.inward)
            if any(_allows(rule, spec.protocol, number) for rule in rules):
                continue
            keys = [Key("SecurityGroup", group) for group in groups]
            yield Concern(
                rule="load_balancer.target_blocked",
                message=f"Port/{name} drops the connections to {spec.protocol.upper()} port {number}, because no rule "
                f"of {', '.join(map(str, keys))} allows them",
                places=(FieldRef(declared.key, ("ports",)), FieldRef(Key("Port", name)), *map(FieldRef, keys)),
                hint=f"add {{protocol: {spec.protocol}, ports: [{number}]}} to 'in' of one of these groups",
            )


def balancers_filtered_by(group: Key, view: InventoryView) -> Iterator[Key]:
    """Yield the load balancers with a target in a security group."""
    for declared in view.of_kind("LoadBalancer").values():
        listeners = declared.spec.ports if isinstance(declared.spec, LoadBalancer) else ()
        ports = (port for each in listeners for target in each.targets for port in _filtered_ports(target.port, view))
        if any(group.name in groups for _, groups in ports):
            yield declared.key


def _filtered_ports(target: str, view: InventoryView) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield the ports that receive a target's connections and have groups. For a virtual IP, they are its holders."""
    spec = view.spec(Port, target)
    for name in (spec.holders or (target,)) if spec else ():
        port = view.spec(Port, name)
        if port and (network := view.spec(Network, port.network)) and (groups := groups_of(port, network)):
            yield name, groups


def _allows(rule: InRule, protocol: str, number: int) -> bool:
    """Whether a rule allows a port for any client."""
    ranges = (str(ports).split("-") for ports in rule.ports)
    has_port = not rule.ports or any(int(ends[0]) <= number <= int(ends[-1]) for ends in ranges)
    return rule.protocol in ("any", protocol) and has_port
