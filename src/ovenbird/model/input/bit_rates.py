"""Parses rates and burst sizes that are written with a unit, such as 100Mbit. Prefixes are decimal."""

import re
from fractions import Fraction

QUANTITY = re.compile(r" *([0-9]{1,15}(?:\.[0-9]{1,9})?) *([kKmMgGtT]?)([A-Za-z]*)(/s|/sec)? *")
_KBIT: dict[str, Fraction | int] = {"": Fraction(1, 1000), "k": 1, "m": 1000, "g": 1000**2, "t": 1000**3}


def parse_kbit(text: str, *, is_rate: bool) -> int:
    """Return a rate in kbit/s or a size in kbit. Raises ValueError, also for bytes and for ambiguous units."""
    what, example = ("rate", "100Mbit") if is_rate else ("size", "640kbit")
    invalid = ValueError(f"{text!r} is not a {what} with a unit of kbit, Mbit or Gbit, e.g. {example}")
    found = QUANTITY.fullmatch(text)
    if found is None:
        raise invalid
    number, prefix, unit, per_second = found.groups()
    if unit.lower() in ("bps", "bitps"):
        unit, per_second = unit[:-2], "/s"
    if (per_second and not is_rate) or not (prefix or unit):
        raise invalid
    kbit = Fraction(number) * _KBIT[prefix.lower()]
    # tc(8) reads mbps and kb as bytes, and nearly everyone else as bits.
    is_ambiguous = unit == "b" and not prefix.isupper() and found[4] is None
    if unit == "B" or unit.lower() in ("byte", "bytes") or is_ambiguous:
        bits = f"{number}{prefix.upper().replace('K', 'k')}bit"
        raise ValueError(
            f"{text!r} may mean bits or bytes; write {bits} for bits, or {_with_unit(kbit * 8)} for that many bytes"
        )
    if unit.lower() not in ("", "b", "bit", "bits"):
        raise invalid
    if kbit.denominator != 1:
        raise ValueError(f"{text!r} is not a whole number of kbit")
    return int(kbit)


def _with_unit(kbit: Fraction) -> str:
    whole = max(round(kbit), 1)
    return f"{whole}kbit" if whole % 1000 else f"{whole // 1000}Mbit"
