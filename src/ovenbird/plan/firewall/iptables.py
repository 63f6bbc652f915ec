"""Parses `iptables -S` and `ip6tables -S`: the rules of ufw, and of firewalld with its iptables backend."""

import re
from collections.abc import Iterator

from ovenbird.plan.firewall.ruleset import INPUT, OUTPUT, Action, Match, Rule, Ruleset, Value, addresses

_FIELDS = {
    "-i": "interface",
    "-o": "interface",
    "-s": "saddr",
    "-d": "daddr",
    "-p": "protocol",
    "--sport": "sport",
    "--sports": "sport",
    "--dport": "dport",
    "--dports": "dport",
    "--ctstate": "state",
    "--state": "state",
    "--dst-type": "daddr_type",
}
_VERDICTS = {"ACCEPT": Action.ACCEPT, "DROP": Action.DROP, "REJECT": Action.DROP, "RETURN": Action.RETURN}
_QUOTED = re.compile(r'"(?:\\.|[^"\\])*"')
_OPTION = re.compile(r" (! )?(-\S+)((?: [^-!\s]\S*)*)")


def parse_iptables(ipv4: str, ipv6: str = "") -> Ruleset:
    """Return the filter tables of both families as one ruleset."""
    chains: dict[str, list[Rule]] = {INPUT: [], OUTPUT: []}
    for family, text in (("ipv4", ipv4), ("ipv6", ipv6)):
        lines = [_QUOTED.sub("text", line) for line in text.splitlines() if line.startswith(("-A ", "-P "))]
        for line in sorted(lines, key=lambda one: one.startswith("-P")):  # a policy is the chain's last rule
            command, chain, *words = line.split()
            options = " ".join(["", "-j", *words] if command == "-P" else ["", *words])
            chains.setdefault(chain, []).extend(_rule(options, family))
    return Ruleset({name: tuple(rules) for name, rules in chains.items()})


def _rule(options: str, family: str) -> Iterator[Rule]:
    """Yield the rule, if it has a target. LOG and the like count as a jump to an empty chain."""
    matches = [Match("family", (family,))]
    for negation, option, padded in _OPTION.findall(options):
        argument = padded.strip()
        if option in ("-j", "-g"):
            if argument in _VERDICTS:
                yield Rule(tuple(matches), _VERDICTS[argument])
            else:
                yield Rule(tuple(matches), Action.JUMP if option == "-j" else Action.GOTO, argument)
            return
        if option not in ("-m", "--comment"):
            matches.append(_match(_FIELDS.get(option, option), argument, is_negated=bool(negation)))


def _match(field: str, argument: str, *, is_negated: bool) -> Match:
    try:
        return Match(field, tuple(_value(field, word) for word in argument.split(",")), is_negated)
    except ValueError:  # such as a non-contiguous netmask
        return Match("unknown")


def _value(field: str, word: str) -> Value:
    if field in ("saddr", "daddr"):
        return addresses(word)
    if field in ("sport", "dport"):
        first, _, last = word.partition(":")
        return range(int(first), int(last or first) + 1)
    return word.replace("+", "*") if field == "interface" else word.lower()
