"""The wheel's description: the README without its relative links, which a package index cannot resolve.

hatchling loads this file (see pyproject.toml).
"""

import re
from pathlib import Path
from typing import Any

from hatchling.metadata.plugin.interface import MetadataHookInterface

_RELATIVE = r"\[([^]]*)\]\((?!https?:|#)[^)]*\)"


class DescriptionHook(MetadataHookInterface):
    """Sets the field `readme`."""

    def update(self, metadata: dict[str, Any]) -> None:
        """Drop the images, and keep the text of the links."""
        text = re.sub(f"!{_RELATIVE}\n*", "", Path(self.root, "README.md").read_text())
        metadata["readme"] = {"content-type": "text/markdown", "text": re.sub(_RELATIVE, r"\1", text)}
