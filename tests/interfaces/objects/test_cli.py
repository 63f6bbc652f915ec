"""Managing objects with the CLI against a real API: output, refusals and exit codes."""

from typing import Any

import pytest
import yaml
from tests.interfaces.central import Central, describe
from tests.interfaces.command import ovenbird

from ovenbird.client.client import Client
from ovenbird.model.errors import UserError

GOOD = """\
kind: ExternalNetwork
name: public
spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254}
---
kind: Router
name: r1
spec: {external: {network: public}}
---
kind: Network
name: blue
spec: {cidr: 192.168.1.0/24, router: r1}
---
kind: Port
name: vm1
spec: {network: blue, address: 192.168.1.11}
---
kind: FloatingIP
name: vm1-public
spec: {network: public, port: vm1}
"""

BAD = {
    "malformed YAML": ("kind: [Port\nname: a\n", ""),
    "a document that is not a mapping": ("- kind: Port\n", ""),
    "unknown kind": ("kind: Netwrok\nname: a\nspec: {}\n", "Network"),
    "unknown field": ("kind: Network\nname: a\nspec: {cdir: 10.0.0.0/24}\n", "cidr"),
    "wrong type": ("kind: ExternalNetwork\nname: a\nspec: {physnet: ext, cidr: 10.0.0.0/24, vlan: many}\n", "vlan"),
    "not an address": ("kind: Network\nname: a\nspec: {cidr: 10.0.0.300/24}\n", "10.0.0.300"),
    "address outside the network": ("kind: Port\nname: a\nspec: {network: blue, address: 10.9.9.9}\n", "10.9.9.9"),
    "overlap": ("kind: Network\nname: a\nspec: {cidr: 192.168.1.128/25, router: r1}\n", "overlaps"),
    "unknown physnet": ("kind: ExternalNetwork\nname: a\nspec: {physnet: nope, cidr: 10.0.0.0/24}\n", "nope"),
    "a name twice": (
        "kind: Port\nname: a\nspec: {network: blue}\n---\nkind: Port\nname: a\nspec: {network: blue}\n",
        "twice",
    ),
    "a bad name": ("kind: Network\nname: Blue!\nspec: {cidr: 10.0.0.0/24}\n", "Blue!"),
    "missing reference": ("kind: Port\nname: a\nspec: {network: nowhere}\n", "nowhere"),
    "an address that is taken": ("kind: Port\nname: a\nspec: {network: blue, address: 192.168.1.11}\n", "vm1"),
    "a MAC that is taken": (
        "kind: Port\nname: a\nspec: {network: blue, mac: '0a:00:00:00:00:01'}\n---\n"
        "kind: Port\nname: b\nspec: {network: blue, mac: '0a:00:00:00:00:01'}\n",
        "0a:00:00:00:00:01",
    ),
}


@pytest.fixture
def declared(tier: Central, tmp_path):
    """The central host with GOOD applied, and the manifest file."""
    file = tmp_path / "good.yaml"
    file.write_text(GOOD)
    Client([tier.socket()]).post("/v1/apply", {"documents": [{"file": "good.yaml", "text": GOOD}]})
    return tier, file


def everything(tier: Central) -> dict[str, Any]:
    return Client([tier.socket()]).get("/v1/objects")


def test_plan_shows_each_field_and_apply_creates_the_objects(tier, tmp_path):
    file = tmp_path / "good.yaml"
    file.write_text(GOOD)
    planned = ovenbird("plan", "-f", file, server=tier.socket())
    assert planned.status == 0
    assert "+ Network/blue\n    cidr: 192.168.1.0/24\n    router: r1\n" in planned.out
    assert "Plan: 5 to create" in planned.out
    assert ovenbird("plan", "-f", file, "--exit-code", server=tier.socket()).status == 1
    done = ovenbird("apply", "-f", file, server=tier.socket())
    assert done.out.splitlines() == [
        "ExternalNetwork/public created",
        "Router/r1 created",
        "Network/blue created",
        "Port/vm1 created",
        "FloatingIP/vm1-public created",
    ]
    assert "5 created (revision " in done.err
    again = ovenbird("plan", "-f", file, "--exit-code", server=tier.socket())
    assert again.status == 0
    assert again.out.startswith("Plan: 5 unchanged")


def test_plan_shows_old_and_new_of_an_update(declared):
    tier, _ = declared
    text = "kind: Port\nname: vm1\nspec: {network: blue, address: 192.168.1.12}\n"
    done = ovenbird("plan", "-f", "-", server=tier.socket(), given=text)
    assert "~ Port/vm1\n    address: 192.168.1.11 -> 192.168.1.12\n" in done.out
    assert "Plan: 1 to update" in done.out


def test_plan_shows_where_each_rule_of_a_list_ends(declared):
    tier, _ = declared
    text = "{kind: SecurityGroup, name: web, spec: {in: [{protocol: tcp, ports: [80, 443]}, {protocol: icmp}]}}"
    done = ovenbird("plan", "-f", "-", server=tier.socket(), given=text)
    assert "+ SecurityGroup/web\n    in: {protocol: tcp, ports: [80, 443]}, {protocol: icmp}\nPlan" in done.out


def test_other_spellings_are_unchanged_and_a_default_health_check_is_shown(declared):
    tier, _ = declared

    def run(*words: str, given: str = ""):
        return ovenbird(*words, server=tier.socket(), given=given)

    text = "kind: LoadBalancer\nname: lb\nspec:\n  network: public\n  ports: {port: '80', targets: {port: vm1}}\n"
    checked = f"{text}  protocol: TCP\n  health_check:\n"
    assert "lb: 'address' has no value" in run("apply", "-f", "-", given=f"{text}  address:\n").err
    assert "    health_check: - -> {}\n" in run("plan", "-f", "-", given=checked).out
    assert run("apply", "-f", "-", given=checked).status == 0
    assert "  health_check: {}\n" in run("describe", "lb", "lb").out
    assert " true " in run("get", "lb", "-o", "wide").out
    assert "    health_check: {} -> -\n" in run("plan", "-f", "-", given=text).out
    for same in (checked, run("get", "lb", "-o", "yaml").out):
        assert run("plan", "-f", "-", given=same).out.startswith("Plan: 1 unchanged")


def test_wider_access_is_shown_and_an_export_applies_without_warnings(declared):
    tier, _ = declared

    def run(*words: str, given: str = ""):
        return ovenbird(*words, server=tier.socket(), given=given)

    group = "{kind: SecurityGroup, name: g, spec: {in: [{protocol: tcp, from: [10.0.0.0/8]}], out: none}}"
    port = "{kind: Port, name: p, spec: {network: blue, security_groups: [g]}}"
    wider_group = group.replace(", from: [10.0.0.0/8]", "}, {from_groups: [g]")
    wider = f"{wider_group}\n---\n{port.replace('[g]', 'none')}"
    assert "widens" not in run("apply", "-f", "-", given=f"{group}\n---\n{port}").err
    assert "replies only" in run("get", "sg", "-o", "wide").out
    assert run("apply", "-f", "-", given=group.replace("10.0.0.0/8", "")).status == UserError.exit_status
    assert "\nwidens access: Port/p: loses SecurityGroup/g" in run("plan", "-f", "-", given=wider).out
    done = run("apply", "-f", "-", "-o", "json", given=wider)
    assert [each["objects"] for each in done.json["widens"]] == [["SecurityGroup/g"], ["Port/p"]]
    assert "widens access: SecurityGroup/g: its ports may now receive all tcp from any address" in done.err
    exported = run("get", "-o", "yaml").out
    assert run("delete", "port/p", "sg/g").status == 0
    again = run("apply", "-f", "-", "-o", "json", given=exported).json
    assert (again["warnings"], again["widens"]) == ([], [])


def test_plan_shows_whether_an_address_that_is_no_longer_declared_is_kept(declared):
    tier, _ = declared
    stays = ovenbird("plan", "-f", "-", server=tier.socket(), given="kind: Port\nname: vm1\nspec: {network: blue}\n")
    assert "~ Port/vm1\n    address: 192.168.1.11 (unchanged, no longer declared)\nPlan" in stays.out
    text = "kind: Network\nname: red\nspec: {cidr: 10.9.0.0/24, router: r1}\n"
    text += "---\nkind: Port\nname: vm1\nspec: {network: red}\n"
    moved = ovenbird("plan", "-f", "-", server=tier.socket(), given=text)
    assert "    network: blue -> red\n    address: 192.168.1.11 -> 10.9.0.2 (assigned)\nPlan" in moved.out


@pytest.mark.parametrize("verb", ["apply", "plan"])
@pytest.mark.parametrize("what", BAD)
def test_invalid_input_is_reported_with_its_location_and_nothing_is_applied(declared, tmp_path, what, verb):
    tier, _ = declared
    before = everything(tier)
    text, expected = BAD[what]
    file = tmp_path / "bad.yaml"
    file.write_text(f"# a comment\nkind: Network\nname: fine\nspec: {{cidr: 10.77.0.0/24}}\n---\n{text}")
    done = ovenbird(verb, "-f", file, server=tier.socket())
    assert (done.status, done.out) == (UserError.exit_status, "")
    first, place, *_ = done.err.splitlines()
    assert first.startswith("error: ")
    assert place.startswith(f"{file}:")
    line = int(place.removeprefix(f"{file}:").split(":")[0])
    assert line > 4
    assert expected in done.err
    assert "Traceback" not in done.err
    assert everything(tier) == before


def test_problems_of_all_files_are_reported_together(tier, tmp_path):
    for number, text in enumerate(("kind: Nope\nname: a\n", "kind: Port\nname: b\nspec: {netwrok: x}\n")):
        (tmp_path / f"{number}.yaml").write_text(text)
    done = ovenbird("apply", "-f", tmp_path, "-o", "json", server=tier.socket())
    assert done.status == 2
    places = {(problem["file"], problem["line"]) for problem in done.json["error"]["problems"]}
    assert {(str(tmp_path / "0.yaml"), 1), (str(tmp_path / "1.yaml"), 3)} <= places


def test_yaml_output_of_get_can_be_applied_again(declared):
    tier, _ = declared
    printed = ovenbird("get", "-o", "yaml", server=tier.socket()).out
    assert len(list(yaml.safe_load_all(printed))) == 5
    done = ovenbird("plan", "-f", "-", "--exit-code", server=tier.socket(), given=printed)
    assert (done.status, done.out) == (0, done.out)
    assert done.out.startswith("Plan: 5 unchanged")


def test_get_shows_one_table_per_kind(declared):
    tier, _ = declared
    assert ovenbird("get", "fips", server=tier.socket()).out.split() == [
        *("FLOATINGIP", "NETWORK", "ADDRESS", "PORT", "DISTRIBUTED", "REVISION"),
        *("vm1-public", "public", "172.16.0.2", "vm1", "false"),
        str(everything(tier)["revision"]),
    ]
    one = ovenbird("get", "router", "r1", "-o", "json", server=tier.socket()).json
    assert (one["kind"], one["spec"]) == ("Router", {"external": {"network": "public"}})


def test_get_of_an_unknown_object_suggests_a_similar_name(declared):
    tier, _ = declared
    done = ovenbird("get", "net", "bleu", server=tier.socket())
    assert done.status == 2
    assert 'did you mean "blue"?' in done.err


def test_describe_lists_the_objects_that_refer_to_it(declared):
    tier, _ = declared
    done = ovenbird("describe", "network", "blue", server=tier.socket())
    assert done.status == 0
    assert "used_by:\n  - Port/vm1\n" in done.out


def test_deleting_an_object_in_use_is_refused_and_names_its_users(declared):
    tier, file = declared
    before = everything(tier)
    done = ovenbird("delete", "network", "blue", server=tier.socket())
    assert (done.status, done.out) == (3, "")
    assert "Port/vm1" in done.err
    assert everything(tier) == before
    dry = ovenbird("delete", "-f", file, "--dry-run", server=tier.socket())
    assert (dry.status, everything(tier)) == (0, before)
    assert ovenbird("delete", "-f", file, server=tier.socket()).status == 0
    assert ovenbird("get", server=tier.socket()).out == "no objects found\n"


def test_ports_are_attached_listed_and_detached(declared):
    tier, _ = declared
    assert ovenbird("port", "attach", "vm1", "--node", "n1", "--static", server=tier.socket()).status == 0
    listed = ovenbird("port", "list", server=tier.socket()).out.splitlines()
    assert listed[1].split()[:4] == ["vm1", "n1", "namespace", "requested"]
    refused = ovenbird("port", "attach", "vm1", "--node", "g1", server=tier.socket())
    assert refused.status == 3
    assert "n1" in refused.err
    late = ovenbird(
        "port", "attach", "vm1", "--node", "n1", "--static", "--wait", "--timeout", "0.3", server=tier.socket()
    )
    assert late.status == 75
    assert "n1: no report from the agent" in late.err
    assert ovenbird("port", "detach", "vm1", server=tier.socket()).out == "Port/vm1 detached\n"
    assert ovenbird("port", "list", server=tier.socket()).out == "no workloads are attached\n"


@pytest.mark.parametrize(
    ("port", "node", "expected"), [("none", "n1", "Port/none"), ("vm1", "c1", "c1"), ("vm1", "x", "x")]
)
def test_attaching_an_unknown_port_or_to_an_unsuitable_host_fails(declared, port, node, expected):
    tier, _ = declared
    done = ovenbird("port", "attach", port, "--node", node, server=tier.socket())
    assert done.status == 2
    assert expected in done.err


def test_history_and_move_of_an_unknown_router_fail(declared):
    tier, _ = declared
    assert ovenbird("gateway", "history", "--router", "r1", server=tier.socket()).out == "no gateway changes recorded\n"
    unknown = ovenbird("gateway", "history", "--router", "r11", server=tier.socket())
    assert (unknown.status, unknown.out) == (2, "")
    assert 'Router/r11 does not exist\nhint: did you mean "r1"?' in unknown.err
    assert "did you mean 'r1'?" in ovenbird("gateway", "move", "r11", "--to", "g1", server=tier.socket()).err


def test_wait_names_the_lagging_component_and_exits_with_75(declared):
    """There is no ovn-northd here."""
    tier, file = declared
    done = ovenbird("wait", "--timeout", "0.5", server=tier.socket())
    assert done.status == 75
    assert "northd" in done.err
    done = ovenbird("apply", "-f", file, "--wait", "--timeout", "0.5", "-o", "json", server=tier.socket())
    assert (done.status, done.json["error"]["code"]) == (75, "not_realised")
    assert {change["action"] for change in done.json["changes"]} == {"unchanged"}
    assert done.json["realised"]["state"] == "lagging"


def test_status_is_down_without_northd_and_says_why(tier):
    done = ovenbird("status", server=tier.socket())
    assert done.status == 5
    assert done.out.startswith("DOWN  cluster test, as seen from c1")
    assert "no ovn-northd is active: c1 not running" in done.out
    seen = ovenbird("status", "-o", "json", server=tier.socket())
    assert (seen.status, seen.json["verdict"]) == (5, "down")
    assert seen.json["databases"]["nb"]["members"][0]["state"] == "leader"
    assert seen.json["databases"]["nb"]["term"] >= 1
    assert seen.json["controller"]["leader"] == "c1"


def test_unreachable_server_is_skipped(tier, tmp_path):
    servers = f"unix:{tmp_path / 'gone.sock'},unix:{tier.socket()}"
    assert ovenbird("--server", servers, "get").status == 0
    assert ovenbird("get", env={"OVENBIRD_SERVER": servers}).status == 0


def test_a_database_of_another_cluster_is_refused(running):
    """The configuration has the same hosts but another cluster name, so nothing is read or written."""
    other = describe(1, name="other")
    wrong = type(other)(name="other", hosts=running.cluster.hosts)
    before = everything(running)
    running.stop_api()
    try:
        running.start_api(cluster=wrong)
        for verb in ("apply", "plan"):
            done = ovenbird(verb, "-f", "-", server=running.socket(), given=GOOD)
            assert done.status == 3
            assert "belongs to cluster 'test', not to 'other'" in done.err
        assert ovenbird("get", server=running.socket()).status == 3
    finally:
        running.stop_api()
        running.start_api()
    assert everything(running) == before
