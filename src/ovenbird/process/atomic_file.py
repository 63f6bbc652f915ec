"""Writes a file so that readers never see half of it."""

from __future__ import annotations

from pathlib import Path


def write_atomically(file: Path, text: str) -> None:
    """Replace a file in one step, and create its directory."""
    file.parent.mkdir(parents=True, exist_ok=True)
    half = file.with_suffix(".new")
    half.write_text(text, encoding="utf-8")
    half.rename(file)
