"""A grpcio client for grpc_server.py: grpc_client.py TARGET FUNCTION [KEY=VALUE ...]. The pairs are metadata."""

import contextlib
import faulthandler
import json
import os
import queue
import signal
import sys
import time

import grpc

target, function, *pairs = sys.argv[1:]
metadata = [tuple(pair.split("=")) for pair in pairs]
count = int(dict(metadata).get("count", 0))
channel = grpc.insecure_channel(target)
unary_method = channel.unary_unary("/suite.Calls/Unary")
download_method = channel.unary_stream("/suite.Calls/Download")
chat_method = channel.stream_stream("/suite.Calls/Chat")


def slowly():
    for _ in range(count):
        yield b"m"
        time.sleep(1)


def unary():
    return unary_method(b"ok", metadata=metadata).decode()


def features():
    message = bytes(range(256)) * 12_000
    binary = ("echo-bin", b"\0\xff")
    response, call = unary_method.with_call(
        message, metadata=[*metadata, binary], timeout=100, compression=grpc.Compression.Gzip
    )
    trailers = dict(call.trailing_metadata())
    return f"intact: {response == message and binary in trailers.items()}, deadline: {trailers['deadline']}"


def deadline():
    grpc.channel_ready_future(channel).result()
    call = unary_method.future(b"ok", metadata=metadata, timeout=30)
    return call.code().name


def download():
    return f"{len(list(download_method(b'm', metadata=metadata)))} messages"


def upload():
    return f"{len(channel.stream_unary('/suite.Calls/Upload')(slowly(), metadata=metadata))} messages"


def chat():
    return f"{len(list(chat_method(slowly(), metadata=metadata)))} messages"


def chat_forever():
    def messages():
        while True:
            yield b"data"
            time.sleep(0.1)

    for message in chat_method(messages(), metadata=metadata):
        print(message.decode())


def cancel():
    """Cancel streams one after the other, each after its first message, while another stream stays open."""
    outbox = queue.Queue()
    bystander = chat_method(iter(outbox.get, None), metadata=metadata)
    for _ in range(count):
        call = download_method(b"m", metadata=metadata)
        next(call)
        call.cancel()
    outbox.put(b"still open")
    outbox.put(None)
    return b"".join(bystander).decode()


def open_chats():
    """Return `count` streams that have each had a message, with the queues of their next ones."""
    chats = []
    for _ in range(count):
        outbox = queue.Queue()
        call = chat_method(iter(outbox.get, None), metadata=metadata)
        outbox.put(b"hello")
        next(call)
        chats.append((call, outbox))
    return chats


def let_server_end():
    """Send the metadata `ending` on streams that stay open, and return their distinct results."""
    # If it hangs, the test's message should say where: in a stream that never ends, or in the exit of grpcio.
    faulthandler.dump_traceback_later(115, exit=True)
    results = set()
    for call, outbox in open_chats():
        outbox.put(dict(metadata)["ending"].encode())
        messages = 0
        with contextlib.suppress(grpc.RpcError):
            for _ in call:
                messages += 1
        results.add(f"{messages} more, {call.code().name}")
    return " or ".join(sorted(results))


def unary_with(service_config, **call_options):
    """Make a call on a channel with a connection of its own."""
    options = [("grpc.service_config", json.dumps(service_config)), ("grpc.use_local_subchannel_pool", 1)]
    with grpc.insecure_channel(target, options) as own:
        return own.unary_unary("/suite.Calls/Unary")(b"ok", metadata=metadata, **call_options).decode()


def balance():
    config = {"loadBalancingConfig": [{"round_robin": {}}], "healthCheckConfig": {"serviceName": ""}}
    try:
        for _ in range(30):
            unary_with(config, timeout=20)
    except grpc.RpcError:
        return "calls fail"
    return "all calls succeed"


def wait_for_ready():
    policy = {"maxAttempts": 5, "initialBackoff": "4s", "maxBackoff": "30s", "backoffMultiplier": 2}
    retried = {"name": [{}], "retryPolicy": policy | {"retryableStatusCodes": ["UNAVAILABLE"]}}
    config = {"methodConfig": [retried]} if "retries" in dict(metadata) else {}
    print("calling", flush=True)
    try:
        return unary_with(config, timeout=100, wait_for_ready=True)
    except grpc.RpcError as error:
        return error.code().name


def keep_alive():
    options = [("grpc.keepalive_time_ms", 10_000), ("grpc.keepalive_timeout_ms", 3000)]
    options.append(("grpc.http2.ping_timeout_ms", 3000))
    method = grpc.insecure_channel(target, options).unary_stream("/suite.Calls/Download")
    try:
        for _ in method(b"m", metadata=metadata, timeout=40):
            print("receiving", flush=True)
    except grpc.RpcError as error:
        return "still open" if error.code() == grpc.StatusCode.DEADLINE_EXCEEDED else "ended"
    return "complete"


def die():
    chats = open_chats()
    print(f"{len(chats)} streams", flush=True)
    os.kill(os.getpid(), signal.SIGKILL)


try:
    print(globals()[function]())
except grpc.RpcError as error:
    print(f"{error.code().name}: {error.details()}")
