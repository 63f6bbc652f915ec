"""Emptying a list never silently widens access, and a rule that YAML splits in two gets a warning."""

from dataclasses import replace

import pytest
from tests.core.admission.admission_support import BASE, applied, ask, refused
from tests.core.admission.empty_lists_support import PING, SSH, WEB, group, network, port

from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import SecurityGroup
from ovenbird.plan.admission.admit import admit

OPEN_SSH = "{protocol: tcp, ports: [22], from: []}"


EMPTIED = [
    (f"in: [{PING}, {SSH}]", f"in: [{PING}, {OPEN_SSH}]", "from"),
    (f"in: [{PING}, {SSH}]", f"in: [{OPEN_SSH}, {PING}]", "from"),
    (f"in: [{SSH}]", f"in: [{WEB}, {OPEN_SSH}]", "from"),
    (f"in: [{WEB}, {SSH}]", f"in: [{OPEN_SSH}]", "from"),
    (f"in: [{SSH}]", "in: [{protocol: tcp, ports: [2222], from: []}]", "from"),
    (f"in: [{SSH}]", "in: [{protocol: udp, ports: [22], from: []}]", "from"),
    (f"in: [{SSH}, {SSH.replace('9/', '8/')}]", f"in: [{SSH.replace('9/', '7/')}, {OPEN_SSH}]", "from"),
    (f"in: [{SSH}]", f"in: [{SSH.replace('[22]', '[]')}]", "ports"),
    ("in: [{from_groups: [g]}]", "in: [{from_groups: []}]", "from_groups"),
    ("in: [{protocol: icmp, types: [echo-request]}]", "in: [{protocol: icmp, types: []}]", "types"),
    ("out: [{to: [10.0.0.0/8]}]", "out: [{to: []}]", "to"),
    ("out: [{to_groups: [g]}]", "out: [{to_groups: []}]", "to_groups"),
    (f"out: [{PING}]", "out: []", "out"),
    ("out: none", "out: []", "out"),
]


@pytest.mark.parametrize(("old", "new", "field"), EMPTIED)
def test_emptied_list_is_refused_and_omitting_it_is_accepted(old: str, new: str, field: str) -> None:
    base = applied(group(old))
    (problem,) = refused(base, group(new))
    assert f"emptying '{field}' would allow" in problem.message
    assert f"omit '{field}'" in problem.hint
    on_purpose = ask(base, group(new.replace(f", {field}: []", "").replace(f"{field}: []", "")))
    assert on_purpose.widens
    assert not on_purpose.warnings


@pytest.mark.parametrize(("new", "field"), [each[1:] for each in EMPTIED])
def test_empty_list_in_a_new_group_warns_once(new: str, field: str) -> None:
    (warning,) = ask(applied(), group(new)).warnings
    assert f"with empty '{field}'" in warning.message
    assert not ask(applied(group(new)), group(new)).warnings
    assert not ask(applied(group(new)), group(f"{new}, log_dropped: true")).warnings


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (SSH, f"{OPEN_SSH}, {SSH}"),
        (SSH, f"{SSH.replace('9/', '8/')}, {{protocol: tcp, ports: [80], from: []}}"),
        ("{protocol: udp, ports: [53], from: [10.0.0.0/8]}", OPEN_SSH),
        (f"{SSH}, {WEB}", "{protocol: tcp, ports: [80, 443], from: []}"),
        (SSH.replace("10.9.9.9/32", '0.0.0.0/0, "::/0"'), OPEN_SSH),
    ],
)
def test_empty_list_that_replaces_no_restriction_only_warns(old: str, new: str) -> None:
    assert len(ask(applied(group(f"in: [{old}]")), group(f"in: [{new}]")).warnings) == 1


@pytest.mark.parametrize("new", ["[{from: [], from_groups: [g], ports: [], types: []}]", "[]", "none"])
def test_empty_list_that_widens_nothing_is_silent(new: str) -> None:
    found = ask(applied(group("in: [{from: [10.0.0.0/8], from_groups: [g]}]")), group(f"in: {new}"))
    assert found
    assert (found.warnings, found.widens) == ((), ())


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (port("security_groups: [g]"), port("security_groups: []")),
        (network("security_groups: [g]"), network("security_groups: []")),
        (network("security_groups: [g]") + port(network="green"), port("security_groups: []", "green")),
    ],
)
def test_emptied_security_groups_are_refused_and_none_is_accepted(old: str, new: str) -> None:
    base = applied(BASE, group(""), old)
    (problem,) = refused(base, new)
    assert "`security_groups: none`" in problem.hint
    on_purpose = ask(base, new.replace("[]", "none"))
    assert on_purpose.widens
    assert not on_purpose.warnings


@pytest.mark.parametrize("null", ["", "null"])
def test_security_groups_without_a_value_are_refused_only_if_that_widens_access(null: str) -> None:
    new = port(f"security_groups: {null}", "green")
    protected = applied(BASE, group(""), network(), port("security_groups: [g]", "green"))
    (problem,) = refused(protected, new)
    assert "would remove SecurityGroup/g" in problem.message
    assert not ask(protected, network("security_groups: [g]") + new).widens
    assert not ask(applied(BASE, network(), new), new).effective


def test_hint_for_the_emptied_groups_of_a_virtual_ip_is_valid() -> None:
    holder, virtual = port("security_groups: [g]"), port("holders: [p], %s", name="v")
    base = applied(BASE, group(""), holder, virtual % "security_groups: [g]")
    (problem,) = refused(base, virtual % "security_groups: []")
    assert problem.hint.startswith("remove 'security_groups'")
    assert not ask(base, virtual % "").warnings


def test_empty_security_groups_warn_only_when_they_are_new() -> None:
    text = network("security_groups: []") + port("security_groups: []")
    assert [each.name for each in ask(applied(BASE), text).warnings] == ["green", "p"]
    assert not ask(applied(BASE, text), port("security_groups: [], port_security: false")).warnings
    many = "".join(port("security_groups: []", name=f"p{number}") for number in range(100))
    assert ask(applied(BASE), many).warnings[-1].message == "and 90 more like it"


def test_emptied_lists_are_refused_in_a_group_with_many_rules() -> None:
    old, new = (", ".join(rule.replace("22", str(at)) for at in range(1, 201)) for rule in (SSH, OPEN_SSH))
    assert refused(applied(group(f"in: [{old}]")), group(f"in: [{new}]"))[-1].message == "and 190 more like it"


def test_emptied_placement_list_warns() -> None:
    base = applied(BASE, port("hosts: [n1]"))
    assert [each.name for each in ask(base, port("hosts: []")).warnings] == ["p"]
    assert not ask(base, port()).warnings
    unpooled = BASE.replace("172.16.0.100-172.16.0.109", "")
    assert [each.name for each in ask(base, unpooled).warnings] == ["public"]


def test_backup_with_an_empty_list_is_restored() -> None:
    (saved,) = applied(group(f"in: [{OPEN_SSH}], out: []"))
    saved = replace(saved, spec=SecurityGroup.model_validate_json(saved.spec.model_dump_json()))
    base = applied(group(f"in: [{SSH}], out: none"))
    documents = [Document(saved.kind, saved.name, saved.spec, was=saved)]
    restored = admit(base, documents, physnets=frozenset(), underlay_mtu=1500, revision=9)
    assert (len(restored.widens), restored.warnings) == (2, ())


def block(rules: str) -> str:
    return f"kind: SecurityGroup\nname: g\nspec:\n  in: {rules}\n"


@pytest.mark.parametrize(
    ("rules", "meant"),
    [
        ("[protocol: tcp, from: [10.0.0.0/8]]", "{protocol: tcp, from: [10.0.0.0/8]}"),
        ("[from_groups: [g], protocol: udp, log: true]", "{from_groups: [g], protocol: udp, log: true}"),
        (
            '\n  - protocol: icmp\n  - protocol: tcp\n    ports: [22]\n  - from: ["::/0"]',
            "{protocol: tcp, ports: [22], from: ['::/0']}",
        ),
    ],
)
def test_split_rule_warns_with_the_corrected_rule(rules: str, meant: str) -> None:
    for text in (block(rules), "- " + block(rules).replace("\n", "\n  ")):
        (warning,) = ask(applied(), text).warnings
        assert f"`{meant}`" in warning.hint
    assert not ask(applied(), block(f"[{meant}]")).warnings
    assert not ask(applied(block(rules)), block(rules) + "  log_dropped: true").warnings


@pytest.mark.parametrize(
    "rules",
    [
        "[{protocol: icmp}, {from_groups: [g]}]",
        "[protocol: tcp, protocol: udp]",
        "\n  - protocol: icmp\n  - protocol: any\n    from_groups: [g]",
        "\n  - protocol: tcp\n    from: [10.0.0.0/8]\n  - from_groups: [g]",
    ],
)
def test_separate_rules_do_not_warn(rules: str) -> None:
    assert not ask(applied(), block(rules)).warnings
