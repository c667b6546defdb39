"""A grpcio server with the four kinds of call: grpc_server.py PORT. Metadata says how it is to behave."""

import asyncio
import os
import signal
import sys

import grpc


async def begin(context):
    wanted = dict(context.invocation_metadata())
    print(f"executed {wanted['id']}")
    context.add_done_callback(lambda _: print(f"closed {wanted['id']}"))
    await asyncio.sleep(float(wanted.get("after", 0)))
    trailers = [
        ("deadline", str(context.time_remaining() is not None)),
        ("echo-bin", wanted.get("echo-bin", b"")),
    ]
    if "status" in wanted:
        await context.abort(grpc.StatusCode[wanted["status"]], "100% refused", tuple(trailers))
    context.set_trailing_metadata(trailers)
    return wanted


is_serving = True


def stop_serving():
    global is_serving
    is_serving = False


async def check(request, context):
    """Return a grpc.health.v1.HealthCheckResponse: SERVING, or NOT_SERVING after SIGUSR1."""
    return b"\x08\x01" if is_serving else b"\x08\x02"


async def watch(request, context):
    yield await check(request, context)
    while is_serving:
        await asyncio.sleep(0.2)
    yield await check(request, context)
    await asyncio.Event().wait()


async def unary(request, context):
    await begin(context)
    if not is_serving:
        await context.abort(grpc.StatusCode.UNAVAILABLE, "not serving")
    return request


async def download(request, context):
    wanted = await begin(context)
    for _ in range(int(wanted["count"])):
        yield request
        await asyncio.sleep(1)


async def upload(requests, context):
    await begin(context)
    return b"".join([request async for request in requests])


async def chat(requests, context):
    await begin(context)
    async for request in requests:
        if request == b"die":
            os.kill(os.getpid(), signal.SIGKILL)
        yield request
        if request == b"abort":
            await context.abort(grpc.StatusCode.ABORTED, "as asked")
        if request == b"finish":
            return


async def main():
    methods = {
        "Unary": grpc.unary_unary_rpc_method_handler(unary),
        "Download": grpc.unary_stream_rpc_method_handler(download),
        "Upload": grpc.stream_unary_rpc_method_handler(upload),
        "Chat": grpc.stream_stream_rpc_method_handler(chat),
    }
    health = {
        "Check": grpc.unary_unary_rpc_method_handler(check),
        "Watch": grpc.unary_stream_rpc_method_handler(watch),
    }
    services = {"suite.Calls": methods, "grpc.health.v1.Health": health}
    server = grpc.aio.server(
        handlers=[grpc.method_handlers_generic_handler(*pair) for pair in services.items()]
    )
    asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, stop_serving)
    server.add_insecure_port(f"0.0.0.0:{sys.argv[1]}")
    await server.start()
    await server.wait_for_termination()


asyncio.run(main())
