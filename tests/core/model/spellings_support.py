"""What `test_spellings.py` shares with other tests."""

from ovenbird.model.manifests.documents import Document, parse_documents

RULE = "SecurityGroup {in: [{%s}]}"
TCP = RULE % "protocol: tcp, ports: %s"
PORT = "Port {network: n, %s}"
LIMIT = PORT % "qos: {in: %s}"
BALANCER = "LoadBalancer {network: e, ports: [{port: 80, targets: [{port: a}]}], %s}"
ROUTE = "Router {routes: [{to: %s, via: %s}]}"


def manifest(short: str) -> str:
    kind, _, spec = short.partition(" ")
    return f"kind: {kind}\nname: x\nspec: {spec}\n"


def read(short: str) -> Document:
    (document,) = parse_documents(manifest(short))
    return document
