"""Files as editors and other tools save them either parse like a clean file or give an error that names the cause."""

import json

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from ovenbird.model.cluster import Cluster, Host, Role
from ovenbird.model.errors import Problem, UserError
from ovenbird.model.input.text import decoded
from ovenbird.model.input.yaml import MAX_VALUES
from ovenbird.model.input.yaml_text import yaml_documents, yaml_text
from ovenbird.model.manifests.cluster_file import parse_cluster, render_cluster
from ovenbird.model.manifests.documents import parse_documents
from ovenbird.model.objects.kinds import Network, Port
from ovenbird.model.problems import MAX_PROBLEMS, MAX_SIMILAR, collapse_similar, count_text

PORT = "kind: Port\nname: vm1\nspec: {network: blue}\n"
CLEAN = [("Port", "vm1", Port(network="blue"))]
BOTH = [*CLEAN, ("Port", "vm2", Port(network="blue"))]


def read(text: str) -> list[tuple[str, str, object]]:
    return [(each.kind, each.name, each.spec) for each in parse_documents(text, "f.yaml")]


def problem_of(text: str) -> Problem:
    with pytest.raises(UserError) as caught:
        parse_documents(text, "f.yaml")
    (problem,) = caught.value.problems
    return problem


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-32"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_all_supported_encodings_and_line_endings_parse_the_same(encoding: str, line_end: str) -> None:
    text = f"# Büro\n{PORT}".replace("\n", line_end)
    assert read(decoded(text.encode(encoding))) == CLEAN


@pytest.mark.parametrize(
    ("data", "line", "message"),
    [
        (b"kind: Port\n# B\xfcro\n", 2, "byte 0xFC is not valid UTF-8"),
        (b"\xff\xfek", 1, "is not valid UTF-16"),
    ],
)
def test_undetectable_encoding_is_not_guessed(data: bytes, line: int, message: str) -> None:
    with pytest.raises(UserError) as caught:
        decoded(data, "f.yaml")
    (problem,) = caught.value.problems
    assert (problem.file, problem.line, problem.hint) == ("f.yaml", line, "save the file as UTF-8")
    assert message in problem.message


ONE, TWO = ({"kind": "Port", "name": name, "spec": {"network": "blue"}} for name in ("vm1", "vm2"))


@pytest.mark.parametrize(
    "text",
    [
        json.dumps([ONE, TWO]),
        json.dumps([ONE, TWO], indent=2),
        f"{json.dumps(ONE)}\n{json.dumps(TWO)}\n",
        f"{json.dumps(ONE, indent=2)}\n{json.dumps(TWO, indent=2)}\n",
        json.dumps({"apiVersion": "v1", "kind": "List", "items": [ONE, TWO]}),
        "kind: List\nitems:\n- kind: Port\n  name: vm1\n  spec: {network: blue}\n"
        "- kind: Port\n  name: vm2\n  spec: {network: blue}\n",
        f"\ufeff{PORT}---\n\ufeff{PORT.replace('vm1', 'vm2')}",
        f"```yaml\n{PORT}---\n{PORT.replace('vm1', 'vm2')}```\n",
    ],
    ids=[
        "array",
        "pretty-printed array",
        "lines",
        "pretty-printed values",
        "List",
        "List in YAML",
        "concatenated files with BOMs",
        "Markdown",
    ],
)
def test_list_formats_of_other_tools_are_accepted(text: str) -> None:
    assert read(text) == BOTH


def test_mistakes_in_a_list_have_line_numbers() -> None:
    text = "kind: List\nitems:\n- kind: Port\n  name: a\n  spec:\n    netwrk: b\n    network: 010\n"
    with pytest.raises(UserError) as caught:
        parse_documents(text, "f.yaml")
    assert [problem.line for problem in caught.value.problems] == [6, 7]
    assert caught.value.problems[1].hint == 'put it in quotes: "010"'
    twice = json.dumps([ONE, ONE])
    assert "declared twice" in problem_of(twice).message


@pytest.mark.parametrize("kind", ["port", "PORT", "Port", '"Port "'])
def test_kinds_are_read_in_any_case(kind: str) -> None:
    assert read(PORT.replace("Port", kind, 1)) == CLEAN


def test_kind_may_contain_dashes() -> None:
    text = "kind: floating-ip\nname: a\nspec: {network: b, port: c}"
    assert read(text)[0][0] == "FloatingIP"


@pytest.mark.parametrize(
    "mac",
    [
        "02:ab:00:00:00:11",
        "02-AB-00-00-00-11",
        "02ab.0000.0011",
        "02AB-0000-0011",
        "2:ab:0:0:0:11",
        "02ab00000011",
        "02ab00-000011",
        "|\n    02:ab:00:00:00:11",
    ],
)
def test_common_mac_notations_are_accepted(mac: str) -> None:
    (port,) = parse_documents(f"kind: Port\nname: p\nspec:\n  network: n\n  mac: {mac}\n")
    assert port.spec == Port(network="n", mac="02:ab:00:00:00:11")


@pytest.mark.parametrize(
    "mac", ["02:ab-00:00:00:11", "02ab.0000-0011", "2:ab:0:0:11", "02ab0000001", "02:ab:00:00:00:11x"]
)
def test_malformed_mac_is_rejected(mac: str) -> None:
    assert "is not a MAC address" in problem_of(f"kind: Port\nname: p\nspec: {{network: n, mac: '{mac}'}}").message


def test_line_breaks_around_a_value_are_stripped() -> None:
    text = "kind: Port\nname: |\n  vm1\nspec:\n  network: >\n    blue\n"
    assert read(text) == CLEAN
    cluster = parse_cluster(
        "name: c\nhosts:\n- name: |\n    a\n  address: 10.0.0.1\n  roles: [central, gateway]\n"
        "  uplinks:\n    ext: |\n      eth1\n"
    ).cluster
    assert (cluster.hosts[0].name, dict(cluster.hosts[0].uplinks)) == ("a", {"ext": "eth1"})


@pytest.mark.parametrize("name", ["a\nb", "a\n.", "\x1b[2J", "a "])
def test_name_with_control_characters_is_rejected(name: str) -> None:
    assert "is not a valid name" in problem_of(json.dumps({**ONE, "name": name})).message


def test_leading_zeros_in_a_prefix_length_are_normalized() -> None:
    (network,) = parse_documents("kind: Network\nname: n\nspec: {cidr: 10.0.0.0/024}")
    assert network.spec == Network(cidr="10.0.0.0/24")
    huge = problem_of(f"kind: Network\nname: n\nspec: {{cidr: 10.0.0.0/{'9' * 5000}}}")
    assert "number from 0 to 32" in huge.message


NAMES = st.from_regex(r"\A[a-z0-9]([a-z0-9.-]{0,8}[a-z0-9])?\Z") | st.from_regex(r"\A[0-9][0-9.e]{0,8}[0-9]\Z")


@given(st.lists(NAMES, min_size=1, max_size=20, unique=True))
def test_any_printed_name_round_trips(names: list[str]) -> None:
    """With Ovenbird's parser and with a YAML 1.1 parser."""
    text = yaml_documents({"kind": "Port", "name": name, "spec": {"network": name}} for name in names)
    assert read(text) == [("Port", name, Port(network=name)) for name in names]
    assert [each["name"] for each in yaml.safe_load_all(text)] == names


@pytest.mark.parametrize("name", ["1e3", "0o17"])
def test_strings_that_other_parsers_read_as_numbers_are_quoted(name: str) -> None:
    assert yaml_text({"name": name}) == f"name: '{name}'\n"


@given(NAMES)
def test_any_cluster_host_or_physnet_name_round_trips(name: str) -> None:
    host = Host(name=name, address="10.0.0.1", roles=frozenset(Role), uplinks={name: "eth1"}, zone=name)
    cluster = Cluster(name=name, hosts=(host,))
    assert parse_cluster(render_cluster(cluster)).cluster == cluster


def test_similar_problems_are_collapsed_and_others_are_shown() -> None:
    lines = "".join(
        f"---\nkind: Port\nname: p{number}\nspec: {{netwrok: n{number}, network: n}}\n" for number in range(5000)
    )
    with pytest.raises(UserError) as caught:
        parse_documents(f"{lines}---\nkind: Port\nname: last\nspec: {{}}\n", "f.yaml")
    assert caught.value.message == "5001 problems in f.yaml"
    assert len(caught.value.problems) == MAX_SIMILAR + 2
    *_, counted_ones, other = caught.value.problems
    assert counted_ones.message == f"and {5000 - MAX_SIMILAR} more like it"
    assert other.message == "'network' is missing"
    assert count_text(caught.value.problems) == "5001 problems"
    assert collapse_similar(caught.value.problems) == list(caught.value.problems)


@pytest.mark.parametrize("item", ["1", "{}", "{kind: Port, name: p, spec: {network: &a blue}}"])
def test_file_with_too_many_problems_is_not_checked_to_its_end(item: str) -> None:
    with pytest.raises(UserError) as caught:
        parse_documents(f"[{','.join([item] * 2 * MAX_PROBLEMS)}]", "f.yaml")
    assert MAX_PROBLEMS < int(caught.value.message.split()[0]) < MAX_PROBLEMS + 5
    assert "the rest of the file was not checked" in [each.message for each in caught.value.problems]


def test_list_with_too_many_values_is_refused_while_it_is_read() -> None:
    with pytest.raises(UserError) as caught:
        parse_documents(f"[{'1,' * (MAX_VALUES + 1)} the end is missing", "f.yaml")
    assert [each.message for each in caught.value.problems] == ["a list has more than 100,000 values"]


@pytest.mark.parametrize(
    ("limit", "text", "message"),
    [
        ("input.yaml.MAX_MAPPINGS", "{spec: {in: [{}, {}, {}, {}, the end is missing", "'in' has more than 3"),
        ("input.yaml.MAX_FIELDS", "--- {}\n" * 4, "more than 3 fields and list items"),
        ("input.yaml.MAX_FIELDS", "a: 1\n---\nb: [{c: 1}, 2, the end is missing", "more than 3 fields and list items"),
    ],
)
def test_input_beyond_a_limit_is_refused_while_it_is_read(monkeypatch, limit: str, text: str, message: str) -> None:
    monkeypatch.setattr(f"ovenbird.model.{limit}", 3)
    with pytest.raises(UserError) as caught:
        parse_documents(text, "f.yaml")
    assert message in caught.value.problems[0].message


def test_list_of_objects_is_not_limited_like_a_list_of_rules(monkeypatch) -> None:
    monkeypatch.setattr("ovenbird.model.input.yaml.MAX_MAPPINGS", 2)
    assert len(parse_documents(f"[{', '.join(f'{{kind: Router, name: r{number}}}' for number in range(3))}]")) == 3
