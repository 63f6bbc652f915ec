"""How much may pass a port, a floating IP or a router's leg, and how its packets are marked."""

from __future__ import annotations

from typing import Annotated, Self

from pydantic import ConfigDict, Field, model_validator

from ovenbird.model.spec import Spec

MAX_PACKET_KBIT = 640
"""More than 64 KiB: the kernel hands over the segments of a TCP connection as packets of that size."""
BURST_DIVISOR = 4
"""With a quarter of a second TCP reaches the rate (measured); with a tenth, half of it."""


class Limit(Spec):
    """A rate, and how much may come at once."""

    rate_kbit_s: Annotated[int, Field(ge=1, le=4294967295)]
    """Kilobits a second; what is more is dropped."""
    burst_kbit: Annotated[int, Field(ge=1, le=4294967295)] | None = None
    """Kilobits that may pass at once after a silence; what comes in a quarter of a second when not given, at least
    640."""

    @property
    def burst(self) -> int:
        """Kilobits that may pass at once."""
        return self.burst_kbit or max(self.rate_kbit_s // BURST_DIVISOR, MAX_PACKET_KBIT)


class Qos(Spec):
    """Limits for each direction, as the workloads see it, and a mark."""

    # `in` is a word of Python, so these fields have other names here.
    model_config = ConfigDict(serialize_by_alias=True)

    inward: Limit | None = Field(None, alias="in")
    """What workloads receive."""
    outward: Limit | None = Field(None, alias="out")
    """What workloads send."""
    dscp: Annotated[int, Field(ge=0, le=63)] | None = None
    """Differentiated services code point that packets get which workloads send, e.g. 46 for speech."""

    @model_validator(mode="after")
    def _require_a_setting(self) -> Self:
        if self.inward is None and self.outward is None and self.dscp is None:
            raise ValueError("qos says nothing: give 'in', 'out' or 'dscp', or leave it out")
        return self
