"""The fields that describe a network object and name its owner. They have no effect on OVN."""

from typing import Annotated

from pydantic import AfterValidator, Field, PlainSerializer

from ovenbird.model.input.spellings import Spelling
from ovenbird.model.names import NAME_PATTERN
from ovenbird.model.objects.spec import Spec, since

_LabelKey = Annotated[str, Field(pattern=r"^[A-Za-z0-9]([A-Za-z0-9_./-]{0,125}[A-Za-z0-9])?$")]
_LabelValue = Annotated[str, Field(pattern=r"^[A-Za-z0-9_.-]{0,63}$")]
Labels = Annotated[
    dict[_LabelKey, _LabelValue],
    Field(max_length=64),
    Spelling.TEXTS,
    AfterValidator(lambda labels: frozendict(sorted(labels.items())) or None),
    PlainSerializer(dict, return_type=dict[str, str]),
]
METADATA = frozenset({"description", "labels", "set"})


class NetworkObject(Spec):
    """Base class of the specs of all kinds except Host and Cluster."""

    description: str | None = since("0.3.0", None, max_length=1000)
    """Text for people."""
    labels: Labels | None = since("0.3.0", None)
    """Keys and values by which `ovenbird get --selector` selects objects."""
    set: str | None = since("0.3.0", None, pattern=NAME_PATTERN)
    """The set that owns the object. `ovenbird apply --set` fills it in."""


def set_of(spec: Spec) -> str:
    """Return the set of an object, or "" if it has none."""
    return (spec.set or "") if isinstance(spec, NetworkObject) else ""
