"""Concurrent readers share a response, but only with those who would get the same."""

import asyncio

from starlette.requests import Request

from ovenbird.api.http.shared_reads import shared
from ovenbird.controller.store.event_log import Requester, current_requester


async def test_readers_share_a_run_for_each_url_and_role():
    runs = []

    async def handler(request):
        by = current_requester.get()
        runs.append(f"{request.query_params['q']} {by and (by.name, by.may_change)}")
        return {"text": runs[-1]}

    async def ask(query, name, may_change):
        current_requester.set(Requester(name=name, may_change=may_change))
        response = await read(Request({"type": "http", "path": "/", "query_string": f"q={query}".encode()}))
        response.headers.append("user", name)
        return response

    read = shared(handler, timeout_s=10)
    asked = [(query, f"user{at}", at % 2 == 0) for query in "ab" for at in range(20)]
    responses = await asyncio.gather(*(ask(*each) for each in asked))
    assert sorted(runs) == ["a ('', False)", "a None", "b ('', False)", "b None"]
    for (query, name, may_change), response in zip(asked, responses, strict=True):
        assert (f"{query} None".encode() in response.body) == may_change
        assert response.headers.getlist("user") == [name]
    await ask("a", "later", may_change=True)
    assert len(runs) == 5
