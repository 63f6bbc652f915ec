"""What an agent reports about the external addresses that its host answers for."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class AddressesReport:
    """The external addresses of one chassis."""
