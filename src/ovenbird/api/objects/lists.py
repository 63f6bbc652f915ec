"""Lists the declared objects. Each list is rendered once, and serves all readers until an object changes."""

import math
from collections.abc import Sequence
from functools import partial

from ovenbird.api.http.boundary import JsonResponse
from ovenbird.api.objects.objects import object_json, of_kind
from ovenbird.api.objects.schemas import Objects
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.event_log import is_administrator
from ovenbird.model.objects.kinds import Declared
from ovenbird.process.background import READING
from ovenbird.process.shared_runs import SharedRuns


class ObjectLists:
    """The lists of the current desired state."""

    def __init__(self, service: ControllerService) -> None:
        self._service = service
        self._version: object = None
        self._lists: dict[tuple[tuple[str, ...], bool], SharedRuns[JsonResponse[Objects]]] = {}

    async def response(self, kinds: tuple[str, ...]) -> JsonResponse[Objects]:
        """Return the objects of some kinds, sorted by name within each kind."""
        state = self._service.store.state
        if (version := (state, state.revision, state.inventory.version)) != self._version:
            self._version, self._lists = version, {}
        if (key := (kinds, is_administrator())) not in self._lists:
            found = [list(of_kind(self._service, kind).values()) for kind in kinds]
            self._lists[key] = SharedRuns(partial(READING.run, _render, state.revision, found))
        return await self._lists[key].recent_result(math.inf)


def _render(revision: int, kinds: Sequence[Sequence[Declared]]) -> JsonResponse[Objects]:
    objects = [object_json(each) for of_kind in kinds for each in sorted(of_kind, key=lambda one: one.name)]
    return JsonResponse({"revision": revision, "objects": objects})
