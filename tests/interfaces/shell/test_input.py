"""Command-line input: names with special characters, several names at once, and files from shells and other systems."""

import os
import pty
import subprocess

import pytest
import yaml
from tests.interfaces.central import Central
from tests.interfaces.command import PROGRAM, ovenbird

from ovenbird.cli.manual import examples
from ovenbird.client.client import Client
from ovenbird.model.errors import UserError
from ovenbird.model.limits import MAX_REQUEST_BYTES

NETWORK = "kind: Network\nname: blue\nspec: {cidr: 192.168.1.0/24}\n"
GOOD = NETWORK + "".join(f"---\nkind: Port\nname: {name}\nspec: {{network: blue}}\n" for name in ("web", "app", "db"))


@pytest.fixture
def declared(tier: Central) -> Central:
    Client([tier.socket()]).post("/v1/apply", {"documents": [{"file": "good.yaml", "text": GOOD}]})
    return tier


def names(tier: Central, kind: str = "Port") -> list[str]:
    return [one["name"] for one in Client([tier.socket()]).get("/v1/objects", query={"kind": kind})["objects"]]


def attached(tier: Central) -> list[str]:
    return sorted(one["port"] for one in Client([tier.socket()]).get("/v1/attachments")["attachments"])


@pytest.mark.parametrize("name", ["web?", "web#", "web%3f", "web ", "web\n", "we\tb", "..", "w\u00e4b"])
def test_special_characters_in_a_name_never_select_another_object(declared, name):
    assert ovenbird("port", "attach", "web", "--node", "n1", server=declared.socket()).status == 0
    for command in (("port", "detach"), ("get", "port"), ("describe", "port"), ("delete", "port")):
        done = ovenbird(*command, name, server=declared.socket())
        assert (done.status, done.out) == (2, ""), command
        assert "Port/" in done.err and "HTTP" not in done.err
    assert attached(declared) == ["web"]
    assert names(declared) == ["app", "db", "web"]


@pytest.mark.parametrize(
    "args",
    [
        ["delete", "-f", ""],
        ["apply", "-f", " "],
        ["delete", "port", ""],
        ["get", ""],
        ["get", "port/"],
        ["port", "detach", ""],
        ["--lab", "", "get"],
        ["lab", "down", "--name", ""],
        ["lab", "fault", "heal", ""],
    ],
)
def test_empty_argument_is_refused(args, tmp_path):
    (tmp_path / "a.yaml").write_text(GOOD)
    done = subprocess.run([*PROGRAM, *args], cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stdout) == (2, "")
    assert "is a shell variable unset?" in done.stderr


def test_directories_and_lists_of_files(tier, tmp_path):
    for name, file in (("a", "a.yaml"), ("b", "B.YAML"), ("c", "c.Yml")):
        (tmp_path / file).write_text(f"kind: Network\nname: {name}\nspec: {{cidr: 10.0.0.0/24}}\n")
    (tmp_path / "._a.yaml").write_bytes(b"\0\x05\x16\x07\xff")
    (tmp_path / "further").mkdir()
    (tmp_path / "further" / "d.yaml").write_text("kind: Nothing")
    whole = ovenbird("plan", "-f", tmp_path, server=tier.socket())
    assert "Plan: 3 to create" in whole.out
    assert f"skipped subdirectories of {tmp_path}: further" in whole.err
    files = [tmp_path / file for file in ("a.yaml", "B.YAML", "c.Yml")]
    assert ovenbird("apply", "-f", *files, "--dry-run", server=tier.socket()).out.count("created") == 3
    assert ovenbird("apply", "--file", *files, server=tier.socket()).status == 0
    assert ovenbird("delete", "-f", *files[:2], server=tier.socket()).status == 0
    assert names(tier, "Network") == ["c"]


def test_utf16_is_accepted_and_latin1_is_refused(tier, tmp_path):
    file = tmp_path / "a.yaml"
    file.write_bytes(NETWORK.replace("\n", "\r\n").encode("utf-16"))
    assert ovenbird("apply", "-f", file, server=tier.socket()).out == "Network/blue created\n"
    file.write_bytes(f"# B\u00fcro\n{NETWORK}".encode("latin-1"))
    done = ovenbird("apply", "-f", file, server=tier.socket())
    assert done.status == 2
    assert f"{file}:1: byte 0xFC is not valid UTF-8 (save the file as UTF-8)" in done.err


def test_oversized_input_is_neither_fully_read_nor_sent(tmp_path):
    done = ovenbird("apply", "-f", "/dev/zero")
    assert done.status == 2
    assert "larger than 32 MiB" in done.err
    with pytest.raises(UserError, match="larger than 65 MiB"):
        Client([tmp_path / "nobody.sock"]).post("/v1/apply", {"text": "\n" * (MAX_REQUEST_BYTES // 2)})


def test_yaml_output_of_ambiguous_names_can_be_applied_again(tier):
    odd = ("08", "1e3", "no", "1.10", "0012", "09.5e3", "5.e3", "1.5e3", "null")
    text = "---\n".join(f'kind: Network\nname: "{name}"\nspec: {{cidr: 10.0.0.0/24}}\n' for name in odd)
    assert ovenbird("apply", "-f", "-", server=tier.socket(), given=text).status == 0
    printed = ovenbird("get", "-o", "yaml", server=tier.socket()).out
    assert sorted(each["name"] for each in yaml.safe_load_all(printed)) == sorted(odd)
    again = ovenbird("plan", "-f", "-", "--exit-code", server=tier.socket(), given=printed)
    assert again.status == 0, again
    assert again.out.startswith(f"Plan: {len(odd)} unchanged")


def test_objects_can_be_named_in_every_form(declared):
    server = declared.socket()
    assert ovenbird("get", "port/web", "-o", "json", server=server).json["name"] == "web"
    several = ovenbird("get", "ports", "web", "app", "-o", "json", server=server).json
    assert [one["name"] for one in several["objects"]] == ["web", "app"]
    mixed = ovenbird("get", "port/db", "net/blue", "-o", "yaml", server=server).out
    assert [one["kind"] for one in yaml.safe_load_all(mixed)] == ["Port", "Network"]
    assert "SECURITY" in ovenbird("get", "ports", "-o", "wide", server=server).out
    assert len(ovenbird("get", "--network", "blue", "-o", "json", server=server).json["objects"]) == 4
    assert "Network/nope does not exist" in ovenbird("get", "ports", "--network", "nope", server=server).err


def test_workloads_are_attached_shown_and_detached_together(declared):
    server = declared.socket()
    outside = (
        "kind: ExternalNetwork\nname: out\nspec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254}\n---\n"
        "kind: Router\nname: r\nspec: {external: {network: out}}\n---\n"
        "kind: Network\nname: blue\nspec: {cidr: 192.168.1.0/24, router: r}\n---\n"
        "kind: FloatingIP\nname: f\nspec: {network: out, port: web, address: 172.16.0.50}\n"
    )
    assert ovenbird("apply", "-f", "-", server=server, given=outside).status == 0
    refused = ovenbird("port", "attach", "web", "nope", "--node", "n1", server=server)
    assert (refused.status, attached(declared)) == (2, [])
    assert ovenbird("port", "attach", "web", "Port/app", "--node", "n1", server=server).status == 0
    listed = ovenbird("port", "list", server=server).out
    assert [line.split()[:6] for line in listed.splitlines()[1:]][1][::5] == ["web", "172.16.0.50"]
    assert max(map(len, listed.splitlines())) <= 80
    shown = ovenbird("describe", "port/web", "-o", "json", server=server).json
    assert (shown["attachment"]["node"], shown["floating_ips"]) == (
        "n1",
        [{"name": "f", "addresses": ["172.16.0.50"]}],
    )
    elsewhere = ovenbird("port", "exec", "web", "--", "true", server=server)
    assert elsewhere.status == 3
    assert "run this on that host: ip netns exec web true" in elsewhere.err
    assert ovenbird("port", "detach", "web", "db", server=server).status == 2
    assert attached(declared) == ["app", "web"]
    assert ovenbird("port", "detach", "web", "app", server=server).status == 0
    assert attached(declared) == []


def test_delete_with_detach_and_ignore_not_found(declared):
    server = declared.socket()
    assert ovenbird("port", "attach", "web", "app", "--node", "n1", server=server).status == 0
    assert ovenbird("delete", "port", "web", server=server).status == 3
    in_use = ovenbird("delete", "port/web", "net/blue", "--detach", server=server)
    assert (in_use.status, attached(declared)) == (3, ["app", "web"]), "a refused delete must not detach anything"
    foreseen = ovenbird("delete", "port", "web", "--detach", "--dry-run", server=server)
    assert (foreseen.out, attached(declared)) == ("Port/web deleted (dry run)\n", ["app", "web"])
    assert ovenbird("delete", "port", "web", "gone", "--detach", server=server).status == 2
    done = ovenbird("delete", "port", "web", "gone", "--detach", "--ignore-not-found", server=server)
    assert (done.status, done.out, attached(declared)) == (0, "Port/web deleted\n", ["app"])
    again = ovenbird("delete", "-f", "-", "--detach", "--ignore-not-found", server=server, given=GOOD)
    assert (again.status, names(declared)) == (0, [])


def test_watch_prints_changes(declared):
    command = [*PROGRAM, "--server", f"unix:{declared.socket()}", "get", "ports", "--watch"]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env={**os.environ, "PYTHONUNBUFFERED": "1"})
    assert process.stdout is not None
    try:
        assert any(line.startswith("web") for line in process.stdout)
        assert ovenbird("delete", "port", "db", server=declared.socket()).status == 0
        assert any(line == "Port/db deleted\n" for line in process.stdout)
    finally:
        process.kill()
        process.wait(30)
        process.stdout.close()


def test_examples_are_printed_and_can_be_applied(tier, tmp_path):
    listed = ovenbird("example").out
    assert all(name in listed for name in examples())
    text = ovenbird("example", "quickstart").out
    assert ovenbird("plan", "-f", "-", server=tier.socket(), given=text).status == 0
    assert "available examples: " in ovenbird("example", "nothing").err


def test_tables_of_the_examples_fit_80_columns(tier):
    text = "---\n".join(examples()[name].read_text() for name in ("quickstart", "load-balancer", "security-groups"))
    assert ovenbird("apply", "-f", "-", server=tier.socket(), given=text).status == 0
    assert max(map(len, ovenbird("get", server=tier.socket()).out.splitlines())) <= 80


def test_long_text_is_wrapped_on_terminals_only():
    assert max(map(len, ovenbird("example").out.splitlines())) > 80
    terminal, end = pty.openpty()
    clean = {key: value for key, value in os.environ.items() if key != "LINES"}
    process = subprocess.Popen([*PROGRAM, "example"], stdout=end, env={**clean, "COLUMNS": "80"})
    os.close(end)
    shown = b""
    while True:
        try:
            shown += os.read(terminal, 65536)
        except OSError:  # the other end is closed
            break
    os.close(terminal)
    assert process.wait(30) == 0
    assert max(map(len, shown.decode().splitlines())) <= 80


def test_bare_ovenbird_prints_its_help():
    done = ovenbird()
    assert done.out.startswith("Usage: ovenbird")
    assert done.err == ""


def test_shells_complete_declared_objects(declared):
    def complete(line: str) -> list[str]:
        words = line.split(" ")
        env = {"COMP_WORDS": line, "COMP_CWORD": str(len(words) - 1), "_OVENBIRD_COMPLETE": "bash_complete"}
        done = ovenbird(env={**env, "OVENBIRD_SERVER": f"unix:{declared.socket()}"})
        assert done.err == ""
        return [each.partition(",")[2] for each in done.out.splitlines()]

    assert complete("ovenbird describe port w") == ["web"]
    assert complete("ovenbird get port/a") == ["port/app"]
    assert complete("ovenbird port attach web --node n") == ["n1"]
    assert complete("ovenbird drill run gateway-cr") == ["gateway-crash"]
    assert "_OVENBIRD_COMPLETE=bash_complete" in ovenbird("completion", "bash").out
