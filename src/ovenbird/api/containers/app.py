"""The endpoints of the containers' socket. This module takes 0.3 s to import: load it in a thread."""

from pathlib import Path
from typing import Any

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from ovenbird.api.containers.docker import DockerDriver
from ovenbird.api.http.boundary import BAD_REQUEST, LARGE_BODY_BYTES, endpoint, on_http_exception, parse_json, read_body
from ovenbird.host.workloads.containers.connector import Connection, Connector
from ovenbird.model.errors import UserError
from ovenbird.model.layout import Layout
from ovenbird.model.lenient_json import from_json
from ovenbird.plan.workloads.containers import ContainerRequest


def containers_app(connector: Connector, layout: Layout) -> Starlette:
    """Return the application. Each step of the connector has its own time limit."""

    async def connect(request: Request) -> Response:
        return JSONResponse(_connection_json(await connector.connect(*await _read(request))))

    async def disconnect(request: Request) -> Response:
        wanted, namespace = await _read(request)
        await connector.disconnect(wanted.port, namespace)
        return JSONResponse({"port": wanted.port})

    handlers = {"/v1/connect": connect, "/v1/disconnect": disconnect}
    routes = [Route(path, endpoint(handler, timeout_s=None), methods=["POST"]) for path, handler in handlers.items()]
    routes += DockerDriver(connector, layout).routes()
    return Starlette(routes=routes, exception_handlers={HTTPException: on_http_exception})


async def _read(request: Request) -> tuple[ContainerRequest, Path]:
    body = parse_json(await read_body(request, LARGE_BODY_BYTES))
    wanted, namespace = from_json(ContainerRequest, body), body.get("namespace")
    if wanted is None or not isinstance(namespace, str):
        raise UserError("the request needs a port and a namespace", code=BAD_REQUEST)
    return wanted, Path(namespace)


def _connection_json(connection: Connection) -> dict[str, Any]:
    link, settings = connection.link, connection.link.settings
    return {
        "port": link.port,
        "network": settings.link.network,
        "interface": link.inner,
        "host_interface": link.host_end,
        "mac": settings.link.mac,
        "mtu": settings.link.mtu,
        "addresses": [{"address": address, "gateway": gateway} for address, gateway in settings.addresses.items()],
        "dns": list(settings.dns),
        "domain": settings.domain,
        "forwards": connection.is_forwarding,
    }
