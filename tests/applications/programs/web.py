"""A web application for gunicorn (`wsgi`) and uvicorn (`asgi`). It logs "executed ID" for each request."""

import asyncio
import os
import time
from urllib.parse import parse_qsl


def executed(query_string):
    query = dict(parse_qsl(query_string))
    os.write(1, f"executed {query.get('id')}\n".encode())
    return query


def wsgi(environ, start_response):
    environ["wsgi.input"].read()
    query = executed(environ["QUERY_STRING"])
    if environ["PATH_INFO"] == "/exit":
        os._exit(1)
    time.sleep(float(query.get("after", 0)))
    start_response(f"{query.get('status', 200)} Done", [("Content-Length", "2")])
    return [b"ok"]


async def asgi(scope, receive, send):
    query = executed(scope["query_string"].decode())
    if scope["type"] == "websocket":
        await receive()
        await send({"type": "websocket.accept", "subprotocol": next(iter(scope["subprotocols"]), None)})
        while (message := await receive())["type"] == "websocket.receive":
            await send(message | {"type": "websocket.send"})
        return
    while (await receive()).get("more_body"):
        pass
    await send({"type": "http.response.start", "status": int(query.get("status", 200))})
    for number in range(int(query.get("count", 0))):
        await asyncio.sleep(float(query["pause"]) if number else 0)
        await send({"type": "http.response.body", "body": b"data: %d\n\n" % number, "more_body": True})
    await send({"type": "http.response.body", "body": b"ok"})
