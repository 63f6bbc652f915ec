"""Docker's protocol for remote network drivers.

Docker does not tell a driver the container's name, so the port is an option of the endpoint or of the network. The
driver can choose the addresses only if Docker's own address management is off.
"""

import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from ovenbird.api.http.boundary import LARGE_BODY_BYTES, parse_json, read_body
from ovenbird.host.workloads.containers.connector import Connector
from ovenbird.host.workloads.containers.records import Records
from ovenbird.model.errors import OvenbirdError, UserError, one_line
from ovenbird.model.layout import Layout
from ovenbird.model.names import NAME_PATTERN
from ovenbird.plan.workloads.containers import ContainerRequest

type Message = Mapping[str, Any]

_NOTHING_TO_DO = "Leave", "DiscoverNew", "DiscoverDelete", "ProgramExternalConnectivity", "RevokeExternalConnectivity"
_FIXED: Mapping[str, Message] = {
    "Plugin.Activate": {"Implements": ["NetworkDriver"]},
    "NetworkDriver.GetCapabilities": {"Scope": "local", "ConnectivityScope": "global"},
    "NetworkDriver.EndpointOperInfo": {"Value": {}},
    **{f"NetworkDriver.{name}": {} for name in _NOTHING_TO_DO},
}
_NO_POOL = "0.0.0.0/0"
_CREATE = "docker network create --driver ovenbird --ipam-driver null --opt network=NETWORK NAME"


@dataclass(frozen=True, slots=True, kw_only=True)
class DockerNetwork:
    """The options of `docker network create`."""

    network: str = ""
    port: str = ""


class DockerDriver:
    """Handlers of the driver's calls."""

    def __init__(self, connector: Connector, layout: Layout) -> None:
        self._connector = connector
        self._networks = Records(DockerNetwork, layout.docker_networks)

    def routes(self) -> list[Route]:
        """Return a route for each call."""
        calls: dict[str, Callable[[Message], Awaitable[Message]]] = {
            **{name: partial(_fixed, reply) for name, reply in _FIXED.items()},
            "NetworkDriver.CreateNetwork": self._create_network,
            "NetworkDriver.DeleteNetwork": self._delete_network,
            "NetworkDriver.CreateEndpoint": self._create_endpoint,
            "NetworkDriver.DeleteEndpoint": self._delete_endpoint,
            "NetworkDriver.Join": self._join,
        }
        return [Route(f"/{name}", partial(_respond, call), methods=["POST"]) for name, call in calls.items()]

    async def _create_network(self, asked: Message) -> Message:
        options = (asked.get("Options") or {}).get("com.docker.network.generic") or {}
        if asked.get("IPv6Data") or any(each["Pool"] != _NO_POOL for each in asked.get("IPv4Data") or ()):
            message = "the addresses come from the declared ports, so Docker must not manage any"
            raise UserError(message, hint=f'run `{_CREATE}`; in a Compose file, set `ipam: {{driver: "null"}}`')
        for name, value in options.items():
            if name not in ("network", "port") or not re.fullmatch(NAME_PATTERN, value):
                hint = "the options are network=NAME and port=NAME, with the names of declared objects"
                raise UserError(f"{name}={value} is not a valid option", hint=hint)
        self._networks[asked["NetworkID"]] = DockerNetwork(**options)
        return {}

    async def _delete_network(self, asked: Message) -> Message:
        self._networks.pop(asked["NetworkID"], None)
        return {}

    async def _create_endpoint(self, asked: Message) -> Message:
        _refuse_published_ports(asked)  # later, Docker would not restore a running container's default route
        network = self._networks.get(asked["NetworkID"], DockerNetwork())
        if not (port := (asked.get("Options") or {}).get("port") or network.port):
            hint = "name it: --network name=NETWORK,driver-opt=port=PORT; see `ovenbird docs containers#docker`"
            raise UserError("the container has no port", hint=hint)
        mac = (asked.get("Interface") or {}).get("MacAddress") or ""
        request = ContainerRequest(port=port, network=network.network, mac=mac)
        settings = (await self._connector.prepare(request, asked["EndpointID"])).link.settings
        addresses = {"Address": settings.link.address, "AddressIPv6": settings.address6}
        # Docker rejects a value that it has already.
        return {"Interface": addresses if mac else {**addresses, "MacAddress": settings.link.mac}}

    async def _delete_endpoint(self, asked: Message) -> Message:
        if link := self._connector.link_of(asked["EndpointID"]):
            await self._connector.release(link.port, link.owner)
        return {}

    async def _join(self, asked: Message) -> Message:
        if (link := self._connector.link_of(asked["EndpointID"])) is None:
            raise UserError("the container's interface no longer exists", hint="start the container again")
        return {
            "InterfaceName": {"SrcName": link.inner, "DstPrefix": "eth"},
            "Gateway": link.settings.link.gateway,
            "GatewayIPv6": link.settings.gateway6,
            "DisableGatewayService": True,  # Docker would add a second interface, which bypasses the security groups
        }


async def _fixed(reply: Message, _asked: Message) -> Message:
    return reply


def _refuse_published_ports(asked: Message) -> None:
    if (asked.get("Options") or {}).get("com.docker.network.portmap"):
        hint = "remove --publish, and declare a LoadBalancer or a FloatingIP instead"
        raise UserError("the host is not in the container's network, so it cannot publish ports", hint=hint)


async def _respond(call: Callable[[Message], Awaitable[Message]], request: Request) -> Response:
    try:
        return JSONResponse(await call(parse_json(await read_body(request, LARGE_BODY_BYTES) or b"{}")))
    except OvenbirdError as error:
        return JSONResponse({"Err": one_line(error)})
    except OSError as error:
        return JSONResponse({"Err": str(error)})
