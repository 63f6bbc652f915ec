"""What the OVN and Open vSwitch that run can do, and who does it where that is too little. Pure.

Only this module knows in which of their versions something came: whoever decides by that gets `Capabilities`. OVN's
come from the schema of NB, which is converted after every host has got the newer OVN: what it promises, all hosts keep.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum

from ovenbird.model.versions import is_older

NB_SCHEMAS = {"23.09": "7.1.0", "25.03": "7.11.0", "26.03": "7.18.0"}
"""Release of OVN -> the schema of NB that it brings (ovn-nb.ovsschema)."""


@dataclass(frozen=True, slots=True)
class Capabilities:
    """What the OVN can do that all hosts run."""

    nb_schema: str = ""
    """Version of the schema that NB has; "" if NB was never heard: then nothing newer is taken for granted."""

    def is_at_least(self, release: str) -> bool:
        """Whether it is that release of OVN or a newer one."""
        return bool(self.nb_schema) and not is_older(self.nb_schema, NB_SCHEMAS[release])

    @property
    def supports_ipv6_affinity(self) -> bool:
        """Whether load balancers can choose a target by a client's IPv6 address."""
        return self.is_at_least("25.03")

    @property
    def needs_tag_request(self) -> bool:
        """Whether ovn-northd may clear a `tag` that has no `tag_request`. 26.03.2 does; 26.03.0 has the same schema."""
        return self.is_at_least("26.03")


BASELINE = Capabilities()


def listener_dscp(openvswitch: str) -> int:
    """Return the DSCP that a database server of that version gives to listeners of its command line."""
    return 0 if is_older(openvswitch, "3.3") else 48


class Provider(Enum):
    """Who does a task."""

    OVN = "ovn"
    OVENBIRD = "ovenbird"
    NOBODY = "nobody"


@dataclass(frozen=True, slots=True, kw_only=True)
class Feature:
    """Something that older versions of OVN cannot do."""

    what: str
    since: str
    """The first release of OVN that can."""
    left_over: str = ""
    """What is missing even then, so that Ovenbird goes on doing it."""
    instead: Provider = Provider.OVENBIRD
    """Who does it where OVN cannot."""


FEATURES = (
    Feature(what="keep IPv6 clients at one target of a load balancer", since="25.03", instead=Provider.NOBODY),
    Feature(what="remember machines outside", since="23.09", left_over="OVN forgets those that are silent for a while"),
    Feature(
        what="repeat what gateways announce", since="23.09", left_over="OVN begins a second late, and only for IPv4"
    ),
    Feature(what="tell routers outside by BGP", since="25.03", left_over="OVN needs a BGP daemon for it as well"),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class FeatureSupport:
    """Who does a task here, and why not OVN."""

    what: str
    by: Provider
    why: str = ""


def feature_support(here: Capabilities) -> Iterator[FeatureSupport]:
    """Yield who does what; nothing while NB was never heard."""
    for task in FEATURES if here.nb_schema else ():
        if not here.is_at_least(task.since):
            yield FeatureSupport(what=task.what, by=task.instead, why=f"OVN does it from {task.since} on")
        elif task.left_over:
            yield FeatureSupport(what=task.what, by=Provider.OVENBIRD, why=task.left_over)
        else:
            yield FeatureSupport(what=task.what, by=Provider.OVN)
