"""Plain values to YAML that means the same to every reader: to ours (YAML 1.2) and to those of YAML 1.1.

It must never import the declared kinds: commands that only print use it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

import yaml

from ovenbird.model.located_yaml import NUMBER

_YAML_1_2_NUMBER = re.compile(r"(?:[-+]?[0-9]+[eE][-+]?[0-9]+|0o[0-7]+)\Z")
"""Text to us, as in YAML 1.1, and a number to other readers of YAML 1.2."""


class _Dumper(yaml.CSafeDumper):
    """Also puts text in quotes that our reader alone takes for a number: the library writes YAML 1.1."""


_Dumper.add_implicit_resolver("tag:yaml.org,2002:int", NUMBER, list("0123456789+-."))
_Dumper.add_implicit_resolver("tag:yaml.org,2002:float", _YAML_1_2_NUMBER, list("0123456789+-"))


def yaml_text(data: Any) -> str:
    """Return one document."""
    return yaml.dump(data, Dumper=_Dumper, sort_keys=False, allow_unicode=True, default_flow_style=False)


def yaml_documents(documents: Iterable[Any], *, separated: bool = True) -> str:
    """Return several documents; `separated`: each begins with a line of dashes."""
    return yaml.dump_all(documents, Dumper=_Dumper, sort_keys=False, explicit_start=separated)
