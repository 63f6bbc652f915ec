"""Two teams in one git repository, and a token that is limited to one of their sets."""

import asyncio
import json
import os
import re
import subprocess
from pathlib import Path

import pytest
import yaml
from tests.cache import CHECKOUT
from tests.interfaces.access.users_support import asked, connected, every_call, token
from tests.interfaces.command import PROGRAM, ovenbird
from tests.interfaces.http.api_support import names

from ovenbird.api.http import auth
from ovenbird.api.http.calls import Permission
from ovenbird.central.backups.backups import Backups
from ovenbird.cli.shell.contexts import TokenClient
from ovenbird.client.client import Client
from ovenbird.model.errors import Refused
from ovenbird.pki.tokens import read_login

POOL = "172.16.0.100-172.16.0.199"
PUBLIC = f"{{kind: ExternalNetwork, name: public, spec: {{physnet: ext, cidr: 172.16.0.0/24, pool: {POOL}}}}}"
FLOATING = "{kind: FloatingIP, name: shop, spec: {network: public, port: shop}}"


def manifest(team: str, number: int) -> str:
    return f"""
{{kind: Router, name: {team}, spec: {{external: {{network: public}}}}}}
---
{{kind: SecurityGroup, name: {team}, spec: {{description: Closed, labels: {{team: {team}, tier: 1}}}}}}
---
{{kind: Network, name: {team}, spec: {{cidr: 10.{number}.0.0/24, router: {team}, security_groups: {team}}}}}
---
{{kind: Port, name: {team}, spec: {{network: {team}}}}}
"""


def apply(client: Client, text: str, **options):
    return client.post("/v1/apply", {"documents": [{"text": text}], **options})


@pytest.fixture
def root(encrypted):
    """An administrator's client, of a cluster with the sets `shop` and `blog`."""
    client = Client([encrypted.socket()])
    everything = [{"kind": one["kind"], "name": one["name"]} for one in client.get("/v1/objects")["objects"]]
    client.post("/v1/delete", {"objects": everything, "take_over": True, "detach": True})
    apply(client, PUBLIC)
    for number, team in enumerate(("shop", "blog")):
        apply(client, manifest(team, number), set=team)
    return client


def login(root: Client, role: str, *sets: str) -> str:
    return root.post("/v1/access", {"name": "-".join((role, *sets)), "role": role, "sets": list(sets)})["token"]


@pytest.fixture
def shop(root):
    return TokenClient(login(root, "operate", "shop"))


class Repository:
    """Runs the jobs of the example pipeline on a git repository."""

    def __init__(self, directory: Path, root: Client) -> None:
        self.directory, self._root = directory, root
        self._jobs = yaml.safe_load((CHECKOUT / "examples/gitlab-ci.yml").read_text())
        self.git("init")

    def git(self, *words: str) -> str:
        author = "-c", "user.name=test", "-c", "user.email=test@example.org"
        return subprocess.check_output(["git", *author, *words], cwd=self.directory, text=True, timeout=60)

    def commit(self, path: str, text: str) -> None:
        (self.directory / path).parent.mkdir(parents=True, exist_ok=True)
        (self.directory / path).write_text(text)
        self.git("add", path)
        self.git("commit", "-m", f"Add {path}")

    def job(self, name: str, team: str) -> subprocess.CompletedProcess[str]:
        environment = {
            "PATH": f"{Path(PROGRAM[0]).parent}:{os.environ['PATH']}",
            "SET": team,
            "OVENBIRD_TOKEN": login(self._root, "read" if name == "plan" else "operate", team),
            "CI_COMMIT_TITLE": self.git("log", "-1", "--format=%s"),
        }
        words = "sh", "-ec", "\n".join(self._jobs[name]["script"])
        return subprocess.run(
            words, cwd=self.directory, env=environment, capture_output=True, text=True, timeout=60, check=False
        )


def test_pipeline_applies_the_approved_plan_refuses_a_conflict_and_closes_what_is_reverted(root, tmp_path):
    repository = Repository(tmp_path, root)
    for number, team in enumerate(("shop", "blog")):
        repository.commit(f"{team}/base.yaml", manifest(team, number))
    repository.commit("shop/public/address.yaml", FLOATING)
    assert "+ FloatingIP/shop" in repository.job("plan", "shop").stdout
    apply(root, "{kind: SecurityGroup, name: meanwhile}")
    stale = repository.job("apply", "shop")
    assert (stale.returncode, "the plan is for revision" in stale.stderr) == (3, True), stale
    assert [repository.job(name, "shop").returncode for name in ("plan", "apply", "apply")] == [0, 0, 0]
    events = [each["text"] for each in root.get("/v1/events")["events"]]
    assert "Add shop/public/address.yaml: created FloatingIP/shop" in events

    repository.git("revert", "--no-edit", "HEAD")
    assert "- FloatingIP/shop" in repository.job("plan", "shop").stdout
    assert repository.job("apply", "shop").stdout == "FloatingIP/shop deleted\n"
    assert {"Port/blog", "SecurityGroup/meanwhile"} <= names(root)

    repository.commit("blog/group.yaml", "{kind: SecurityGroup, name: shop, spec: {in: {protocol: tcp}}}")
    conflict = repository.job("plan", "blog")
    assert (conflict.returncode, "blog/group.yaml:1" in conflict.stderr, "set shop" in conflict.stderr) == (3, 1, 1)


@pytest.mark.parametrize(
    ("kind", "name", "spec"),
    [
        ("SecurityGroup", "blog", "in: {protocol: tcp}"),
        ("ExternalNetwork", "public", "physnet: ext, cidr: 172.16.0.0/23"),
        ("ExternalNetwork", "new", "physnet: ext, vlan: 9, cidr: 172.17.0.0/24"),
        ("Network", "new", "cidr: 10.9.0.0/24, physnet: ext, vlan: 9"),
        ("Network", "new", "cidr: 10.9.0.0/24, router: blog"),
        ("Network", "new", "cidr: 10.9.0.0/24, security_groups: blog"),
        ("Router", "new", "external: {network: public, snat: false}"),
        ("Router", "new", "external: {network: public, address: 172.16.0.5}"),
        ("Port", "new", "network: blog"),
        ("Port", "new", "network: shop, security_groups: blog"),
        ("Port", "new", "network: shop, parent: blog, vlan: 5"),
        ("FloatingIP", "new", "network: public, port: blog"),
        ("LoadBalancer", "new", "network: public, ports: [{port: 80, targets: [{port: blog}]}]"),
    ],
)
def test_limited_token_cannot_change_or_use_what_is_outside_its_sets(root, shop, kind, name, spec):
    text, revision = f"{{kind: {kind}, name: {name}, spec: {{{spec}}}}}", root.get("/v1/objects")["revision"]
    for options in ({"set": "shop"}, {"set": "blog"}, {}):
        with pytest.raises(Refused) as refusal:
            apply(shop, text, take_over=True, force=True, **options)
        assert refusal.value.code == "outside_sets"
    assert root.get("/v1/objects")["revision"] == revision
    assert apply(root, text, take_over=True, dry_run=True), "only the token is in the way"


def test_limited_token_cannot_widen_a_port_of_another_set_through_its_own_group(root, shop):
    apply(root, "{kind: Port, name: guest, spec: {network: shop}}", set="blog")
    with pytest.raises(Refused) as refusal:
        apply(shop, "{kind: SecurityGroup, name: shop, spec: {in: {protocol: tcp}}}", set="shop")
    assert "would also change Port/guest" in refusal.value.problems[0].message
    assert apply(shop, "{kind: SecurityGroup, name: peers, spec: {in: {from_groups: blog}}}", set="shop")


def test_limited_token_is_refused_on_every_other_route(encrypted, root, shop, monkeypatch):
    monkeypatch.setattr(auth, "REFUSAL_DELAY_S", 0)
    root.post("/v1/attachments", {"port": "blog", "node": "n1"})
    interface = {"type": "interface", "interface": "tap0"}
    for attempt in (
        lambda: shop.post("/v1/delete", {"objects": [{"kind": "Port", "name": "blog"}], "set": "blog", "detach": True}),
        lambda: apply(shop, "{kind: SecurityGroup, name: x}", set="blog", prune=True, detach=True),
        lambda: shop.delete("/v1/attachments/blog"),
        lambda: shop.post("/v1/attachments", {"port": "blog", "node": "n1", "force": True}),
        lambda: shop.post("/v1/attachments", {"port": "shop", "node": "n1", "spec": interface}),
    ):
        with pytest.raises(Refused, match="limited to the sets shop"):
            attempt()
    assert shop.post("/v1/attachments", {"port": "shop", "node": "n1"})
    limited = read_login(token(encrypted, "limited", "operate", "--sets", "shop"))
    calls = every_call(encrypted)
    open_paths = {call.path.removeprefix("/v1/") for call in calls if call.right is Permission.OBJECTS}
    assert open_paths == {"apply", "delete", "rollback", "attachments", "attachments/{port}"}
    with connected(encrypted) as remote:
        for call in (each for each in calls if each.is_mutating and each.right is not Permission.OBJECTS):
            method, path = min(call.methods or ()), re.sub(r"{\w+}", "1", call.path)
            assert asked(remote, method, path, f"{limited.name}:{limited.secret}") == 403, path


def test_rollback_of_a_limited_token_returns_only_its_own_objects(root, shop):
    before = root.get("/v1/objects")
    shop.post("/v1/delete", {"objects": [{"kind": "Port", "name": "shop"}], "set": "shop"})
    apply(root, "{kind: Port, name: later, spec: {network: blog}}", set="blog")
    changes = shop.post("/v1/rollback", {"revision": before["revision"]})["changes"]
    assert [(each["name"], each["action"], each["fields"]["set"][1]) for each in changes] == [
        ("shop", "create", "shop")
    ]
    assert "Port/later" in names(root)


def test_read_token_plans_but_changes_nothing(root):
    reader, revision = TokenClient(login(root, "read")), root.get("/v1/objects")["revision"]
    requests = {
        "/v1/apply": {"documents": [{"text": FLOATING}]},
        "/v1/delete": {"objects": [{"kind": "Port", "name": "shop"}], "set": "shop"},
        "/v1/rollback": {"revision": revision - 1},
    }
    for path, body in requests.items():
        assert reader.post(path, {**body, "dry_run": True})["changes"]
        with pytest.raises(Refused, match="read-only"):
            reader.post(path, body)
    with pytest.raises(Refused, match="read-only"):
        reader.post("/v1/attachments", {"port": "shop", "node": "n1"})
    assert root.get("/v1/objects")["revision"] == revision


def test_object_of_another_set_is_only_taken_over_explicitly(root):
    group = "{kind: SecurityGroup, name: blog}"
    for attempt in (
        lambda: apply(root, group),
        lambda: apply(root, group, set="shop"),
        lambda: root.post("/v1/delete", {"objects": [{"kind": "Port", "name": "blog"}]}),
    ):
        with pytest.raises(Refused, match="another set owns"):
            attempt()
    assert apply(root, group, set="shop", take_over=True)["changes"][0]["fields"]["set"] == ["blog", "shop"]


def test_pruning_has_the_guards_of_delete(root):
    without_port = manifest("shop", 0).rpartition("---")[0]
    root.post("/v1/attachments", {"port": "shop", "node": "n1"})
    with pytest.raises(Refused, match="attached ports"):
        apply(root, without_port, set="shop", prune=True)
    apply(root, FLOATING)
    with pytest.raises(Refused, match="Port/shop cannot be deleted: in use"):
        apply(root, without_port, set="shop", prune=True, detach=True)


@pytest.mark.parametrize(
    "case", ["empty", "only comments", "broken link", "lost directory", "skipped subdirectory", "missing", "submodule"]
)
def test_incomplete_folder_prunes_nothing(encrypted, root, tmp_path, case):
    folder, before = tmp_path / "shop", names(root)
    if case != "missing":
        (folder / "deep/er").mkdir(parents=True)
    if case == "only comments":
        (folder / "a.yaml").write_text("# to do\n")
    if case in ("submodule", "lost directory"):
        (folder / "a.yaml").write_text("{kind: SecurityGroup, name: new}")
    if case == "lost directory":
        (folder / "common").symlink_to("/nowhere")
    if case in ("broken link", "skipped subdirectory"):
        (folder / "a.yaml").write_text("{kind: SecurityGroup, name: new}")
        (folder / "deep/er/b.yaml").symlink_to("/nowhere")
    is_recursive = case not in ("skipped subdirectory", "lost directory")
    words = "apply", "-f", folder, "--set", "shop", "--prune", *["-R"] * is_recursive
    assert ovenbird(*words, server=encrypted.socket()).status == 2
    assert names(root) == before


def test_get_selects_and_its_export_keeps_the_sets(encrypted, root):
    def get(*words):
        return ovenbird("get", *words, server=encrypted.socket()).out

    def selected(*words):
        return [f"{each['kind']}/{each['name']}" for each in json.loads(get(*words, "-o", "json"))["objects"]]

    assert selected("ports", "--set", "blog") == ["Port/blog"]
    assert selected("-l", "tier=1,team!=blog") == selected("--description", "clos", "--set", "shop")
    assert selected("-l", "team=shop,tier,!other") == ["SecurityGroup/shop"]
    assert {each["action"] for each in apply(root, get("-o", "yaml"))["changes"]} == {"unchanged"}


def test_restored_objects_are_in_their_sets_again(encrypted, root, tmp_path):
    def run(*words):
        done = ovenbird(*words, server=encrypted.socket())
        assert done.status == 0, done.err
        return done.out

    before = run("get", "-o", "yaml")
    file, _ = asyncio.run(Backups("test", "c1", encrypted.layout("c1")).make(tmp_path / "backup.tar.gz"))
    root.post("/v1/delete", {"objects": [{"kind": "Port", "name": "shop"}], "take_over": True})
    apply(root, "{kind: SecurityGroup, name: blog}", set="shop", take_over=True)
    run("backup", "restore", str(file))
    assert run("get", "-o", "yaml") == before
    with pytest.raises(Refused, match="another set owns"):
        apply(root, "{kind: Port, name: shop, spec: {network: blog}}", set="blog")


def test_renewal_does_not_lift_the_limit_by_mistake(root):
    login(root, "operate", "shop")
    with pytest.raises(Refused, match="is limited to sets"):
        root.post("/v1/access", {"name": "operate-shop", "role": "operate"})
