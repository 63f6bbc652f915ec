"""What a rule of `ovenbird.plan.admission.review.rules` receives and returns."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

from ovenbird.model.objects.kinds import Declared
from ovenbird.plan.admission.findings import FieldRef
from ovenbird.plan.admission.host_addresses import HostAddresses
from ovenbird.plan.capabilities import BASELINE, Capabilities
from ovenbird.plan.northbound.foreign_addresses import ForeignAddresses
from ovenbird.plan.objects.inventory import InventoryView


@dataclass(frozen=True, slots=True, kw_only=True)
class Site:
    """What an object is reviewed against."""

    view: InventoryView
    capabilities: Capabilities = BASELINE
    underlay_mtu: int = 1500
    has_tls: bool = True
    host_addresses: HostAddresses = field(default_factory=dict)
    host_vlans: Mapping[str, str] = field(default_factory=dict)
    """`PHYSNET:VLAN` -> an interface of a host in that VLAN, such as "tunnels on h1"."""
    foreign: ForeignAddresses = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Concern:
    """Something about a declared object that does not work as its author probably expects."""

    rule: str
    """The identifier that `ovenbird check` shows, such as "route.untranslated"."""
    message: str
    places: tuple[FieldRef, ...]
    """The field of the reviewed object, followed by the fields of other objects that contribute."""
    hint: str = ""
    is_refused: bool = False
    """Whether a request that introduces the concern is refused. If it already exists, it is only a warning."""
    blocks_related: bool = True
    """Whether that includes a request which leaves the reviewed object itself unchanged."""

    @property
    def identity(self) -> tuple[str, str]:
        """What identifies the concern within its object, even if list items move."""
        return self.rule, self.message


Rule = Callable[[Declared, Site], Iterable[Concern]]
"""Reviews one object. The other admission checks have passed, and addresses are allocated."""
