"""Writes YAML that has the same meaning for Ovenbird's YAML 1.2 parser and for YAML 1.1 parsers.

This module must not import the declarable kinds, because commands that only print use it.
"""

import re
from collections.abc import Iterable
from typing import Any

import yaml

from ovenbird.model.input.yaml import NUMBER

_YAML_1_2_NUMBER = re.compile(r"(?:[-+]?[0-9]+[eE][-+]?[0-9]+|0o[0-7]+)\Z")
"""Scalars that are strings for Ovenbird and in YAML 1.1, but numbers for other YAML 1.2 parsers."""


class _Dumper(yaml.CSafeDumper):
    """Also quotes strings that only YAML 1.2 reads as numbers. The library itself writes YAML 1.1."""


_Dumper.add_implicit_resolver("tag:yaml.org,2002:int", NUMBER, list("0123456789+-."))
_Dumper.add_implicit_resolver("tag:yaml.org,2002:float", _YAML_1_2_NUMBER, list("0123456789+-"))


def yaml_text(data: Any) -> str:
    """Serialize one document."""
    return yaml.dump(data, Dumper=_Dumper, sort_keys=False, allow_unicode=True, default_flow_style=False)


def yaml_documents(documents: Iterable[Any], *, separated: bool = True) -> str:
    """Serialize several documents. With `separated`, each starts with a `---` line."""
    return yaml.dump_all(documents, Dumper=_Dumper, sort_keys=False, explicit_start=separated)


def yaml_line(data: Any) -> str:
    """Serialize a mapping or a list on one line."""
    return yaml.dump(data, Dumper=_Dumper, sort_keys=False, default_flow_style=True, width=-1).strip()
