"""What `test_empty_lists.py` shares with other tests."""

SSH = "{protocol: tcp, ports: [22], from: [10.9.9.9/32]}"
PING, WEB = "{protocol: icmp}", "{protocol: tcp, ports: [80]}"


def group(spec: str, name: str = "g") -> str:
    return f"---\n{{kind: SecurityGroup, name: {name}, spec: {{{spec}}}}}\n"


def port(fields: str = "", network: str = "blue", name: str = "p") -> str:
    return f"---\n{{kind: Port, name: {name}, spec: {{network: {network}, {fields}}}}}\n"


def network(fields: str = "") -> str:
    return f"---\n{{kind: Network, name: green, spec: {{cidr: 10.0.0.0/24, router: r1, {fields}}}}}\n"
