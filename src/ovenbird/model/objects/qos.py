"""QoS settings (rate limits and DSCP marking) of a port, a floating IP or a router's gateway port."""

from typing import Annotated, Any, Self

from pydantic import ConfigDict, Field, ValidationInfo, field_validator, model_validator

from ovenbird.model.input.bit_rates import parse_kbit
from ovenbird.model.input.spellings import INTEGER
from ovenbird.model.objects.spec import Spec

MAX_PACKET_KBIT = 640
"""Just over 64 KiB: with segmentation offload, the kernel passes TCP data in packets of that size."""
BURST_DIVISOR = 4
"""The default burst is 1/4 s of traffic. Measured: TCP reaches the full rate with that, and half of it with 1/10 s."""


class Limit(Spec):
    """A rate limit with its burst size."""

    rate_kbit_s: Annotated[int, Field(ge=1, le=4294967295)]
    """Rate in kilobits per second, or with a unit such as Mbit. Traffic above the rate is dropped."""
    burst_kbit: Annotated[int, Field(ge=1, le=4294967295)] | None = None
    """Burst size in kilobits, or with a unit. Defaults to a quarter of a second at the rate, but at least 640."""

    @field_validator("rate_kbit_s", "burst_kbit", mode="before")
    @classmethod
    def _with_unit(cls, given: Any, info: ValidationInfo) -> Any:
        return parse_kbit(given, is_rate=info.field_name == "rate_kbit_s") if isinstance(given, str) else given

    @property
    def burst(self) -> int:
        """The effective burst size in kilobits."""
        return self.burst_kbit or max(self.rate_kbit_s // BURST_DIVISOR, MAX_PACKET_KBIT)


class Qos(Spec):
    """Rate limits for each direction, from the workload's point of view, and DSCP marking."""

    # `in` is a Python keyword, so these fields use aliases.
    model_config = ConfigDict(serialize_by_alias=True)

    inward: Limit | None = Field(None, alias="in")
    """Limit for the traffic that workloads receive."""
    outward: Limit | None = Field(None, alias="out")
    """Limit for the traffic that workloads send."""
    dscp: Annotated[int, Field(ge=0, le=63)] | None = None
    """DSCP value to set on the packets that workloads send, e.g. 46 for voice."""

    @field_validator("inward", "outward", mode="before")
    @classmethod
    def _rate_alone(cls, given: Any) -> Any:
        if isinstance(given, int | str) and INTEGER.fullmatch(str(given)) and int(given) > 0:
            raise ValueError(f"the rate {given} has no unit; write {int(given)}kbit or {int(given)}Mbit")
        return {"rate_kbit_s": parse_kbit(given, is_rate=True)} if isinstance(given, str) else given

    @model_validator(mode="after")
    def _require_a_setting(self) -> Self:
        if self.inward is None and self.outward is None and self.dscp is None:
            raise ValueError("qos is empty; set 'in', 'out' or 'dscp', or remove it")
        return self
