"""The commands of `bench.routes`, which runs them on the central host: at least one case for each."""

from dataclasses import dataclass

from bench.sites import port_name

from ovenbird.model.cluster import Database
from ovenbird.model.layout import Layout

MANIFEST, BACKUP = "/run/site.yaml", "/run/site.tar.gz"
_ONE_ROUTE = "it only sends a request that has a case of its own, or whose size does not depend on the site"
_NO_SITE = "it does not read the site"
UNTIMED = {
    **dict.fromkeys(("lab", "drill"), "they build labs, which `bench.lab_up` times"),
    **dict.fromkeys(("init", "join", "host reset", "host uninstall", "host witness", "host fencing"), _NO_SITE),
    **dict.fromkeys(("login", "context", "docs", "example", "completion", "port exec", "port shell"), _NO_SITE),
    **dict.fromkeys(("port connect", "port disconnect"), "tests/hosts/test_engines.py times them through the engines"),
    **dict.fromkeys(("host add", "host replace", "access add", "access remove", "upgrade host"), _ONE_ROUTE),
    **dict.fromkeys(("db acknowledge", "db convert", "db move-leader", "db restart", "ipsec"), _ONE_ROUTE),
    **dict.fromkeys((f"client {name}" for name in ("add", "confirm", "remove", "renew", "set", "show")), _ONE_ROUTE),
    **dict.fromkeys(("cert encrypt", "cert renew", "cert rotate-ca", "operation abort", "operation wait"), _ONE_ROUTE),
    **dict.fromkeys(("ui", "agent", "port capture"), "it runs until the user ends it"),
    **dict.fromkeys(("db import", "db recover"), "it needs another cluster, or one without a quorum"),
}
"""The commands and groups without a case, and why."""


@dataclass(frozen=True, slots=True)
class Command:
    """One command. Its time may have a goal relative to that of a peer, which is a line for the shell."""

    name: str
    arguments: str = ""
    peer: str = ""
    most_to_peer: float = 0.0
    prefix: str = ""

    def __str__(self) -> str:
        return " ".join(filter(None, (self.prefix, "ovenbird", self.name, self.arguments)))


_PORT, _OTHER, _FREE = port_name(0, 0), port_name(0, 1), port_name(0, 3)
_STOCK_BACKUP = " && ".join(
    f"ovsdb-client backup unix:{Layout().database_run(each)}.sock {each.value} | gzip -1" for each in Database
)
_SET = f"-f {MANIFEST} --set site"
_TAB = "_OVENBIRD_COMPLETE=bash_complete"
_LISTS = "host list, gateway list, gateway history, port list, db members, db lost, backup list, operation list"
_LISTS += ", upgrade plan, upgrade status, access list, client list, cert list, status, events, check, graph, metrics"
COMMANDS = (
    *(Command(name) for name in (*_LISTS.split(", "), "get", "schema", "version", "wait")),
    Command("pause", "--reason benchmark"),
    Command("resume"),
    Command("", prefix=f"{_TAB} COMP_WORDS='ovenbird ' COMP_CWORD=1", peer="ovenbird --help", most_to_peer=1.2),
    Command("", prefix=f"{_TAB} COMP_WORDS='ovenbird describe port r0' COMP_CWORD=3"),
    Command("get", "-o yaml"),
    Command("describe", "router r0"),
    *(Command(name, f"-f {MANIFEST}") for name in ("validate", "plan", "apply")),
    Command("apply", _SET),
    *(Command("plan", f"{_SET} --prune", peer=f"ovenbird plan {_SET}", most_to_peer=1.5) for _ in range(3)),
    Command("apply", f"-f {MANIFEST} --take-over"),
    Command("delete", f"port {port_name(0, 4)} --dry-run"),
    Command("rollback", "1 --dry-run --force"),
    Command("check connectivity", f"{_PORT} {_OTHER}"),
    Command("trace", f"{_PORT} 192.0.2.1"),
    Command(
        "trace", f"{_OTHER} 192.0.2.1", peer=f"ovn-trace --no-leader-only 'inport == \"{_OTHER}\"'", most_to_peer=0.1
    ),
    Command("port attach", f"{_FREE} --node n1"),
    Command("port detach", _FREE),
    Command("port top"),
    Command("port drops", _PORT),
    *(Command(f"gateway {name}", "g1 --dry-run") for name in ("drain", "undrain")),
    Command("gateway move", "r0 --to g2 --dry-run"),
    Command("gateway rebalance", "--dry-run"),
    Command("host remove", "g2 --dry-run --force"),
    Command("db exec", "ovn-nbctl show"),
    Command("db export", "/run/exported"),
    Command("backup create", BACKUP, peer=_STOCK_BACKUP, most_to_peer=2),
    Command("backup verify", BACKUP),
    Command("backup restore", f"{BACKUP} --dry-run"),
    Command("bundle", "/run/bundle.tar.gz"),
)
