"""The example of docs/how-to/containers.md with each engine. The tests of an engine build on each other."""

import json
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.hosts.engines_support import HOMES, PAGE, await_servers, block, fetch, mac_of, shop
from tests.hosts.machine import boot
from tests.waiting import eventually_sync

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

MANY = 50


@pytest.fixture(scope="module", params=["podman", "docker"])
def engine(request):
    return request.param


@pytest.fixture(scope="module")
def site(engine, package, disks, wires):
    with shop(engine, package, disks, wires) as site:
        site.follow(PAGE, engine.capitalize())
        yield site


@pytest.fixture(scope="module")
def macs(site):
    return {port: mac_of(site["h1"], port) for port in HOMES}


def on_port(engine, port, network="front"):
    return "--network", f"{network}:port={port}" if engine == "podman" else f"name={network},driver-opt=port={port}"


def run_once(machine, engine, port, *command, network="front", options=()):
    options = "--rm", "--cap-add=NET_RAW", *on_port(engine, port, network), *options
    return machine.run(engine, "run", *options, "shop/web", *command, timeout_s=600)


def declare(machine, *ports):
    documents = [{"kind": "Port", "name": name, "spec": {"network": "front"}} for name in ports]
    machine.do("sh", "-c", 'echo "$0" | ovenbird apply --wait -f -', json.dumps(documents))


def interfaces(machine):
    """Return the containers' interfaces that the kernel or Open vSwitch has."""
    names = machine.do("sh", "-c", "ls /sys/class/net; ovs-vsctl list-ports br-int").split()
    return {name for name in names if name.startswith(("c-", "d-"))}


def await_shop(site, wires, macs):
    await_servers(wires, {macs["web1"], macs["web2"]})
    eventually_sync(lambda: all(fetch(wires, "/cgi-bin/db") == macs["db"] for _ in range(8)), within_s=120, every_s=1)
    site.await_verdict("healthy")


def test_example_serves_and_its_containers_find_each_other_by_name(site, engine, wires, macs):
    site.follow(PAGE, "Verification")
    await_shop(site, wires, macs)
    guests = site["h1"].ask("port", "list")["guests"]
    assert {each["port"]: (each["node"], each["status"]["state"]) for each in guests} == {
        port: (host, "attached") for port, host in HOMES.items()
    }
    address6 = next(each["addresses"][1] for each in guests if each["port"] == "db")
    inside = engine, "exec", "web1"
    assert site["h1"].do(*inside, "wget", "-q", "-O", "-", f"http://[{address6}]:5432/").strip() == macs["db"]
    assert address6 in site["h1"].do(*inside, "nslookup", "-type=aaaa", "db.shop.internal")
    pinged = site["h1"].run(engine, "exec", "--privileged", "web1", "ping", "-c", "1", "-W", "1", "db.shop.internal")
    assert "100% packet loss" in pinged.stdout, "its group allows no ping"


def test_restart_keeps_the_port_and_rm_leaves_nothing(site, engine, wires, macs):
    h1 = site["h1"]
    h1.do(engine, "restart", "web1")
    await_shop(site, wires, macs)
    before = interfaces(h1)
    declare(h1, "spare")
    assert run_once(h1, engine, "spare", "ping", "-c", "1", "-W", "1", "192.168.10.1").ok, "its first packet is lost"
    assert len(before) == 1
    assert interfaces(h1) == before


def test_each_mistake_gives_one_clear_error_and_leaves_nothing(site, engine, wires, macs):
    h1 = site["h1"]
    declare(h1, "spare")
    before = interfaces(h1)
    mistakes = {
        ("wbe1", "front", ()): "declare it: echo '{kind: Port, name: wbe1, spec: {network: front}}' | ovenbird apply",
        ("web1", "front", ()): "Port/web1 is in use on this host",
        ("web2", "front", ()): "Port/web2 is in use on h2",
        ("spare", "back", ()): "Port/spare is in Network/front, not in 'back'",
        ("spare", "front", ("--mac-address", "02:00:00:00:00:99")): "asks for '02:00:00:00:00:99'",
    }
    if engine == "docker":
        mistakes["spare", "front", ("--publish", "8080:80")] = "declare a LoadBalancer"
        assert "driver-opt=port=PORT" in h1.run("docker", "run", "--rm", "--network", "front", "shop/web").stderr
        assert "--ipam-driver null" in h1.run("docker", "network", "create", "--driver", "ovenbird", "x").stderr
    for (port, network, options), message in mistakes.items():
        done = run_once(h1, engine, port, "cat", "/etc/os-release", network=network, options=options)
        assert (done.ok, done.stderr.count(message)) == (False, 1), done
    assert interfaces(h1) == before
    await_shop(site, wires, macs)


def test_container_in_two_networks_has_both_ports(site, engine):
    h1 = site["h1"]
    declare(h1, "spare")
    h1.do("sh", "-c", "echo '{kind: Port, name: spare2, spec: {network: back}}' | ovenbird apply --wait -f -")
    done = run_once(h1, engine, "spare", "ip", "link", options=on_port(engine, "spare2", "back"))
    assert all(mac_of(h1, port) in done.stdout for port in ("spare", "spare2")), done


def test_fifty_containers_start_at_once(site, engine):
    h2, ports = site["h2"], [f"many{number}" for number in range(MANY)]
    declare(h2, *ports)
    before = interfaces(h2)
    with ThreadPoolExecutor(MANY) as pool:
        results = pool.map(
            lambda port: run_once(h2, engine, port, "ping", "-c", "1", "-w", "20", "192.168.10.1"), ports
        )
    assert [done for done in results if not done.ok] == []
    eventually_sync(lambda: interfaces(h2) == before, within_s=20)

    def took_s(*network):
        began_s = time.monotonic()
        h2.do(engine, "run", "--rm", *network, "shop/web", "cat", "/etc/os-release")
        return time.monotonic() - began_s

    site.await_verdict("healthy")
    pairs = [(took_s(*on_port(engine, port)), took_s()) for port in ports[:5]]
    ours_s, bridge_s = map(statistics.median, zip(*pairs, strict=True))
    print(f"{engine} run: {ours_s:.2f} s, and {bridge_s:.2f} s with its default bridge")  # noqa: T201 - shown by -rP


def test_containers_keep_running_while_the_agent_is_upgraded(site, engine, package, wires, macs):
    h1 = site["h1"]
    declare(h1, "spare")
    before = interfaces(h1)
    with ThreadPoolExecutor() as pool:
        upgrade = pool.submit(h1.do, "dpkg", "--install", f"/root/{package.name}", timeout_s=600)
        answers = []
        while not upgrade.done():
            answers.append(fetch(wires, "/cgi-bin/db"))
        upgrade.result()
    assert set(answers) == {macs["db"]}
    assert run_once(h1, engine, "spare", "ping", "-c", "1", "192.168.10.1").ok, "it waits for the agent"
    assert interfaces(h1) == before
    h1.do(engine, "restart", "web1")
    await_shop(site, wires, macs)


def test_compose_file_and_units_of_the_manual_work(site, engine, wires, macs):
    h1, h3 = site["h1"], site["h3"]
    h1.do(engine, "stop", "web1")
    h3.path("/root/compose.yaml").write_text(block("yaml", f"for {engine.capitalize()}"))
    socket = ("DOCKER_HOST=unix:///run/podman/podman.sock",) * (engine == "podman")
    compose = "env", *socket, "docker", "compose", "--file", "/root/compose.yaml"
    h3.do("systemctl", "start", f"{engine}.socket")
    h3.do(*compose, "up", "--detach", timeout_s=120)
    await_shop(site, wires, macs)
    h3.do(*compose, "down", timeout_s=120)
    units = {"/etc/systemd/system/web1.service": block("ini", "systemd-nspawn")}
    if engine == "podman":
        units["/etc/containers/systemd/web1.container"] = (
            block("ini", "[Container]") + "[Container]\nCgroupsMode=disabled\n"
        )
    for path, text in units.items():
        h3.path(path).write_text(text)
        h3.do("systemctl", "daemon-reload")
        for verb in ("start", "restart"):
            h3.do("systemctl", verb, "web1", timeout_s=120)
            await_servers(wires, {macs["web1"], macs["web2"]})
        h3.do("systemctl", "stop", "web1", timeout_s=120)
        h3.path(path).unlink()
    h3.do("systemctl", "daemon-reload")
    h1.do(engine, "start", "web1")
    await_shop(site, wires, macs)


def test_shop_keeps_serving_through_a_power_cut_of_each_host_and_its_container_returns(site, wires, macs):
    for host, machine in site.machines.items():
        machine.pull_the_plug()
        await_servers(wires, {macs[port] for port in ("web1", "web2") if HOMES[port] != host}, within_s=30)
        machine.boot()
        await_shop(site, wires, macs)


def test_containers_return_when_their_host_boots_long_before_the_databases(site, engine, wires, macs):
    h1, h2, h3 = site.machines.values()
    declare(h1, "new", "attached")
    h1.do("ovenbird", "port", "attach", "attached", "--node", "h1", "--wait")
    unit = block("ini", "NetworkNamespacePath").replace("web1", "attached") + "ExecStart=ip monitor\n"
    h1.path("/etc/systemd/system/needy.service").write_text(unit)
    for machine in (h1, h2, h3):
        machine.pull_the_plug()
    h1.boot()
    h1.do("systemctl", "start", "--no-block", "needy")
    eventually_sync(lambda: "web1" in h1.do(engine, "ps", timeout_s=150), within_s=150, every_s=1)
    assert "does not reach the databases" in run_once(h1, engine, "new", "cat", "/etc/os-release").stderr
    boot(h2, h3)
    await_shop(site, wires, macs)
    eventually_sync(lambda: h1.run("systemctl", "is-active", "needy").ok, within_s=60, every_s=1)


def test_container_of_a_dead_host_starts_elsewhere_and_keeps_its_port_when_that_host_returns(site, engine, wires, macs):
    h1, h3 = site["h1"], site["h3"]
    h1.pull_the_plug()
    h3.do(engine, "run", "--detach", *on_port(engine, "web1"), "--dns", "172.16.0.254", "--name", "moved", "shop/web")
    await_servers(wires, {macs["web1"], macs["web2"]})
    h1.boot()
    await_shop(site, wires, macs)
    guests = h1.ask("port", "list")["guests"]
    assert [each["node"] for each in guests if (each["port"], each["status"]["state"]) == ("web1", "attached")] == [
        "h3"
    ]
