"""The CLI without a server: usage, help, completion and connection errors."""

import http.client
import json
import os
import socket
import subprocess
import sys
import threading

import pytest
import yaml
from tests.interfaces.command import PROGRAM, ovenbird

from ovenbird.cli.shell.kinds import ALIASES, kind_of
from ovenbird.cli.shell.output import table
from ovenbird.cli.shell.servers import no_server_hint
from ovenbird.model.errors import UserError
from ovenbird.model.manifests.schema import json_schema
from ovenbird.model.objects.kinds import KINDS


def test_help_lists_the_exit_codes():
    done = ovenbird("--help")
    assert done.status == 0
    for code in ("2 ", "3 ", "4 ", "5 ", "69 ", "70 ", "75 "):
        assert f"\n    {code}" in done.out


def test_help_imports_nothing_heavy():
    code = "import sys, ovenbird.cli.main as m; m.run(['--help']); print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=30, check=True)
    loaded = set(done.stdout.splitlines()[-1].split())
    assert not loaded & {"ovenbird.cli.databases.db", "ovenbird.cli.hosts.host", "ovenbird_lab"}
    assert not loaded & {"pydantic", "starlette", "uvicorn", "yaml", "asyncio", "http.client", "ovenbird.ovsdb"}


def test_kinds_match_the_model():
    assert list(ALIASES) == list(KINDS)


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        ("Network", "Network"),
        ("net", "Network"),
        ("NETS", "Network"),
        ("networks", "Network"),
        ("extnet", "ExternalNetwork"),
        ("externalnetworks", "ExternalNetwork"),
        ("fip", "FloatingIP"),
        ("fips", "FloatingIP"),
        ("routers", "Router"),
        ("Ports", "Port"),
    ],
)
def test_kinds_are_found_by_any_spelling(text, kind):
    assert kind_of(text) == kind


def test_unknown_kind_gets_a_suggestion():
    with pytest.raises(UserError) as caught:
        kind_of("netwrok")
    assert "network" in caught.value.hint


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        (["stauts"], 'did you mean "status"?'),
        (["apply"], "Missing option '-f'"),
        (["get", "netz"], 'unknown kind "netz"'),
        (["get", "nets", "-o", "xml"], "'xml'"),
        (["delete"], "give either KIND and NAMEs, or -f FILE"),
        (["delete", "net"], "give either KIND and NAMEs, or -f FILE"),
        (["delete", "net", "a", "-f", "x"], "give either KIND and NAMEs, or -f FILE"),
        (["wait", "--timeout", "soon"], "'soon'"),
        (["port", "attach", "a"], "--node"),
        (["port", "attach", "a", "--node", "n", "--static", "--interface", "i"], "--static"),
        (["--server", "tcp:1.2.3.4:80", "get"], "unix:/path"),
        (["apply", "-f", "/nowhere/a.yaml", "-f", "/nowhere/b.yaml"], "/nowhere/b.yaml: No such file"),
    ],
)
def test_usage_error_is_one_message_with_exit_status_2(args, expected):
    done = ovenbird(*args)
    assert (done.status, done.out) == (2, "")
    assert done.err.startswith("error: ")
    assert expected in done.err


def test_error_is_one_json_document_on_stdout_with_o_json(tmp_path):
    done = ovenbird("apply", "-f", tmp_path / "none.yaml", "-o", "json")
    assert done.status == 2
    assert set(done.json["error"]) == {"code", "message", "subject", "evidence", "hint", "exit_status", "problems"}
    assert done.json["error"]["exit_status"] == 2
    assert str(tmp_path / "none.yaml") in done.json["error"]["problems"][0]["message"]
    assert done.err == ""


def test_error_is_one_yaml_document_with_o_yaml(tmp_path):
    done = ovenbird("apply", "-f", tmp_path / "none.yaml", "-o", "yaml")
    assert yaml.safe_load(done.out)["error"]["exit_status"] == 2


def test_directory_without_manifests_is_an_error(tmp_path):
    done = ovenbird("plan", "-f", tmp_path)
    assert done.status == 2
    assert f"{tmp_path}: no *.yaml" in done.err


def test_each_unreachable_server_is_named(tmp_path):
    nobody, silent = tmp_path / "nobody.sock", tmp_path / "silent.sock"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(silent))
    done = ovenbird("--server", f"unix:{nobody},unix:{silent}", "get", "nets")
    assert (done.status, done.out) == (69, "")
    assert f"{nobody}: No such file or directory" in done.err
    assert f"{silent}: Connection refused" in done.err


def test_without_an_api_the_hint_depends_on_whether_the_host_is_in_a_cluster(tmp_path):
    assert "`ovenbird init`" in no_server_hint(tmp_path)
    assert "`ovenbird join TOKEN`" in no_server_hint(tmp_path)
    config = tmp_path / "var/lib/ovenbird/cluster.yaml"
    config.parent.mkdir(parents=True)
    hosts = "[{name: c1, address: 10.0.0.1, roles: [central]}, {name: n1, address: 10.0.0.2, roles: [compute]}]"
    config.write_text(f"name: site\nhosts: {hosts}\n")
    assert "central host: c1 (10.0.0.1);" in no_server_hint(tmp_path)
    config.write_text("{")
    assert "`ovenbird init`" not in no_server_hint(tmp_path)


def test_unknown_lab_is_named_in_the_error(tmp_path):
    done = ovenbird("--lab", "no-such-lab", "get")
    assert done.status in (2, 69)
    assert "no-such-lab" in done.err


@pytest.mark.parametrize(
    ("answer", "status", "expected"),
    [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nnope", 70, "not JSON"),
        (b"garbage\r\n\r\n", 69, "connection lost"),
        (b"", 69, "connection lost"),
    ],
)
def test_invalid_server_response_is_reported(tmp_path, answer, status, expected):
    path = tmp_path / "odd.sock"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()

        def reply() -> None:
            connection, _ = listener.accept()
            with connection:
                connection.recv(65536)
                connection.sendall(answer)

        thread = threading.Thread(target=reply)
        thread.start()
        done = ovenbird("get", server=path)
        thread.join(10)
    assert done.status == status
    assert expected in done.err


def test_change_without_a_response_is_not_sent_to_another_server(tmp_path):
    """The outcome is unknown, so the user gets that message and the exit status for retrying."""
    path = tmp_path / "odd.sock"
    (tmp_path / "empty.yaml").write_text("")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()

        def hang_up() -> None:
            connection, _ = listener.accept()
            with connection, connection.makefile("rb") as request:  # the client repeats a request that is not read
                request.readline()
                request.read(int(http.client.parse_headers(request)["Content-Length"]))

        thread = threading.Thread(target=hang_up)
        thread.start()
        done = ovenbird("--server", f"{path},{path}", "apply", "-f", tmp_path / "empty.yaml")
        thread.join(10)
    assert done.status == 75
    assert "may or may not have been applied" in done.err


def test_socket_path_longer_than_the_kernel_limit_works(tmp_path):
    deep = tmp_path / ("d" * 100)
    deep.mkdir()
    done = ovenbird("get", server=deep / "api.sock")
    assert done.status == 69
    assert "No such file" in done.err


def test_version_in_every_format():
    assert ovenbird("version").out.startswith("ovenbird ")
    version = ovenbird("version", "-o", "json").json["version"]
    assert yaml.safe_load(ovenbird("version", "-o", "yaml").out) == {"version": version}
    assert ovenbird("--version").out == f"ovenbird {version}\n"


def test_schema_needs_no_server():
    done = ovenbird("schema")
    assert done.status == 0
    assert json.loads(done.out) == json_schema()


def test_broken_pipe_prints_no_traceback():
    reader, writer = os.pipe()
    os.close(reader)
    done = subprocess.run([*PROGRAM, "schema"], stdout=writer, stderr=subprocess.PIPE, timeout=30, check=False)
    os.close(writer)
    assert done.stderr == b""
    assert done.returncode == 141


def test_ctrl_c_exits_with_130(tmp_path):
    path = tmp_path / "slow.sock"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()
        # A shell makes its background jobs ignore SIGINT, and the tests may run as one.
        interruptible = ["env", "--default-signal=INT", *PROGRAM, "--server", f"unix:{path}", "get"]
        process = subprocess.Popen(interruptible, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        connection, _ = listener.accept()
        with connection:
            connection.recv(65536)
            process.send_signal(2)
            _, err = process.communicate(timeout=30)
    assert process.returncode == 130
    assert b"Traceback" not in err


def test_shells_complete_commands_and_kinds():
    def complete(line: str) -> str:
        words = {"COMP_WORDS": line, "COMP_CWORD": str(len(line.split()) - 1), "_OVENBIRD_COMPLETE": "bash_complete"}
        return ovenbird(env=words).out

    assert "plain,status" in complete("ovenbird st")
    assert "plain,floatingip" in complete("ovenbird get fl")


def test_tables_align_and_show_empty_cells_as_a_dash():
    assert table(["a", "long"], [["x", None], ["yyy", 0]]) == "A    LONG\nx    -\nyyy  0"


def test_colors_only_on_terminals():
    assert "\x1b" not in ovenbird("stauts").err
