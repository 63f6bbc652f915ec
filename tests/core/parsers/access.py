"""The parsers of tokens, and of requests and responses that arrive before the peer is authenticated."""

import base64
import json
import ssl
from http.client import HTTPConnection
from pathlib import Path

from tests.core.parsers.parser import DEEP, Parser, edited, lines, text

from ovenbird.api.http.boundary import parse_json
from ovenbird.client.client import decode_response
from ovenbird.model import lenient_json
from ovenbird.model.cluster import Role
from ovenbird.model.errors import OvenbirdError, Problem, Refused, UserError
from ovenbird.model.records.membership import Answer, Removal, Standing
from ovenbird.model.untrusted_json import read_object
from ovenbird.pki.ca import fingerprint, pem_blocks
from ovenbird.pki.join_client import read_response
from ovenbird.pki.membership import is_signed
from ovenbird.pki.tokens import pinned_certificates, read_login, read_token

COMMON = {"cluster": "blue", "doors": ["192.0.2.1", "2001:db8::1"]}
JOIN = lines({**COMMON, "host": "h2", "authority": "ab", "secret": "host.compute.s3cret"})
LOGIN = lines({**COMMON, "name": "anna", "authorities": ["ab"], "secret": "s3cret"})


def word(prefix, content):
    return prefix + base64.urlsafe_b64encode(content).rstrip(b"=")


def check_addresses(token):
    for address in token.doors:
        HTTPConnection(address, 1)  # checks the address, and does not connect
        address.encode("idna")


def join_token(data):
    token = read_token(text(data))
    check_addresses(token)
    assert all(map(Role, token.scope.roles))
    assert len(token.host.encode("ascii")) <= 64, "it must fit in a certificate"
    return token


def login_token(data):
    token = read_login(text(data))
    check_addresses(token)
    assert f"{token.name}{token.secret}".encode("ascii").decode().isprintable(), "they must fit in an HTTP header"
    return token


CA = Path(__file__).with_name("ca.pem").read_text("ascii")
OWN_CA, OTHER_CA = (block.encode() for block in pem_blocks(CA))
PIN = fingerprint(OWN_CA.decode())


def pinned(data):
    if found := pinned_certificates(text(data), [PIN]):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=found)
        assert context.cert_store_stats()["x509"] == 1
        assert fingerprint(found) == PIN
    return found


ERROR = lines({"error": Refused("no", problems=[Problem(message="wrong", line=3, kind="Port")]).to_json()})
RESPONSES = [lines({"certificate": "text", "time_s": 1.5}), ERROR]
RESPONSE_FINDINGS = {
    "not an object": b"1",
    "deep": DEEP,
    "error that is not an object": b'{"error":1}',
    "exit status that is not a number": edited(ERROR, b'"exit_status":3', b'"exit_status":null'),
    "problem with an unknown key": edited(ERROR, b'"line"', b'"column"'),
}


def response_or_error(read):
    def parse(data):
        try:
            found = read(data)
        except OvenbirdError as error:
            return json.dumps([error.to_json(), *map(Problem.render, error.problems)], ensure_ascii=False).encode()
        assert isinstance(found, dict)
        return found

    return parse


REMOVAL = Removal(host="h2", removed_s=2, last_begins_s=1, signatures=("c2lnbmVk",))
ANSWER = lines(lenient_json.to_json(Answer(standing=Standing.REMOVED, removal=REMOVAL, members=("nb:1f2e",))))


def membership(data):
    answer = lenient_json.from_json(Answer, read_object(text(data)))
    assert answer.removal is None or not is_signed(answer.removal, CA)
    return answer.removal


PARSERS = {
    "join_token": Parser(join_token, [word(b"ovb1-", JOIN)], (UserError,)),
    "join_token_content": Parser(
        lambda data: join_token(word(b"ovb1-", data)),
        [JOIN],
        (UserError,),
        {
            "space in an address": edited(JOIN, b"192.0.2.1", b"192.0 2.1"),
            "empty label in an address": edited(JOIN, b"192.0.2.1", b"192...2.1"),
            "unknown role": edited(JOIN, b"compute", b"compote"),
            "invalid host name": edited(JOIN, b"h2", b"h\\u00e9"),
        },
    ),
    "login_token": Parser(login_token, [word(b"ovl1-", LOGIN)], (UserError,)),
    "login_token_content": Parser(
        lambda data: login_token(word(b"ovl1-", data)),
        [LOGIN],
        (UserError,),
        {"line break in the secret": edited(LOGIN, b"s3cret", b"s3\\ncret")},
    ),
    "pinned_ca": Parser(
        pinned,
        [OWN_CA],
        findings={"a second CA": OWN_CA + b"\n" + OTHER_CA, "invalid base64": OWN_CA[:40] + OWN_CA[41:]},
    ),
    "join_response": Parser(response_or_error(read_response), RESPONSES, (ValueError,), RESPONSE_FINDINGS),
    "api_response": Parser(
        response_or_error(lambda data: decode_response(Path("socket"), 200, data)), RESPONSES, (), RESPONSE_FINDINGS
    ),
    "api_request": Parser(parse_json, [JOIN], (UserError,)),
    "membership": Parser(membership, [ANSWER]),
}
