"""The syntax of a lab's name, which is also the name of its directory."""

from __future__ import annotations

import re

LAB_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?")
