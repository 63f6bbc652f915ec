"""Public tools against Ovenbird: a client generator, Ansible's linter, and Ansible with the module `apply`."""

import json
import re
import shutil

import pytest
from tests.automation_tools import install_collection, run_tool
from tests.cache import CHECKOUT
from tests.interfaces.access.users_support import token
from tests.interfaces.http.api_support import names

from ovenbird.client.client import Client

pytestmark = pytest.mark.long


def example(page: str, language: str, containing: str) -> str:
    blocks = re.findall(rf"```{language}\n(.*?)```", (CHECKOUT / "docs" / page).read_text(), re.DOTALL)
    return next(each for each in blocks if containing in each)


def test_generated_client_lists_plans_and_applies(encrypted, workstation, tmp_path):
    root = Client([encrypted.socket()])
    root.post("/v1/apply", {"documents": [{"text": "{kind: Router, name: r}\n---\n{kind: SecurityGroup, name: s}"}]})
    document = root.get("/v1/openapi.json", timeout_s=60)
    (tmp_path / "openapi.json").write_text(json.dumps(document))
    generated = run_tool(tmp_path, "openapi-python-client", "generate", "--path", "openapi.json", "--meta", "none")
    operations = {each["operationId"] for path in document["paths"].values() for each in path.values()}
    modules = {path.stem for path in tmp_path.glob("ovenbird_client/api/*/[a-z]*.py")}
    assert (generated.returncode, modules) == (0, operations), generated.stdout
    assert workstation("login", token(encrypted, "anna", "operate")).status == 0
    (tmp_path / "program.py").write_text(example("reference/api.md", "python", "ovenbird_client"))
    done = run_tool(tmp_path, "python", "program.py", "ovenbird/contexts/blue.json")
    assert done.stdout == "create green\ngreen 192.168.7.0/24\n"


def test_collection_passes_ansible_lint(tmp_path):
    install_collection(tmp_path)
    shutil.copytree(CHECKOUT / "ansible", tmp_path / "sources")
    done = run_tool(tmp_path, "env", "--chdir=sources", "ansible-lint", "--offline", "--strict")
    assert done.returncode == 0, done.stdout


def test_module_previews_applies_and_prunes_without_logging_its_token(encrypted, tmp_path):
    install_collection(tmp_path)
    root, secret = Client([encrypted.socket()]), token(encrypted, "shop", "operate", "--sets", "shop")
    playbook = example("how-to/automation.md", "yaml", "ovenbird.cluster.apply").replace("h1", "localhost")
    (tmp_path / "play.yaml").write_text(f"{playbook}        token: {secret}\n")

    def play(group: str, *options: str) -> str:
        (tmp_path / "shop.yaml").write_text(f"{{kind: SecurityGroup, name: {group}}}")
        done = run_tool(tmp_path, "ansible-playbook", "play.yaml", "--diff", "-vvv", *options)
        assert (done.returncode, secret in done.stdout) == (0, False), done.stdout
        return done.stdout

    assert "+++ after: SecurityGroup/old" in play("old", "--check")
    assert "SecurityGroup/old" not in names(root)
    assert "changed=1" in play("old")
    assert "changed=0" in play("old")
    assert "--- before: SecurityGroup/old" in play("new")
    assert names(root) & {"SecurityGroup/old", "SecurityGroup/new"} == {"SecurityGroup/new"}
