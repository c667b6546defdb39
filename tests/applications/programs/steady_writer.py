"""Writes numbered values to a cluster, and prints the outcome of each write as a line. It never repeats a write.

    steady_writer.py PROGRAM NAME pooled|fresh HOST...    writes NAME-0, NAME-1 and so on
    steady_writer.py PROGRAM - create HOST                creates the queue or table at a member
    steady_writer.py PROGRAM - read HOST                  prints all values that a member has

A line is `acknowledged VALUE TIME`, `failed VALUE TIME ERROR`, or `reconnected VALUE TIME` if the pooled connection
was found closed before a write. A fresh writer opens a connection for each value.
"""

import contextlib
import select
import sys
import time

import pika
import pymysql
import redis.sentinel

PAUSES_S = {"pooled": 0.2, "fresh": 0.5}
WRITES_MAX = 10_000
# A write waits for as long as a cluster stalls.
PATIENCE_S = 60
# The client of Sentinel finds a new primary only after a timeout.
REDIS_TIMEOUT_S = 4


class RabbitMQ:
    """Publishes through the last member, with confirms, to a durable queue."""

    def __init__(self, hosts: list[str]) -> None:
        parameters = pika.ConnectionParameters(
            hosts[-1],
            credentials=pika.PlainCredentials("shop", "secret"),
            socket_timeout=PATIENCE_S,
            stack_timeout=PATIENCE_S,
        )
        self._connection = pika.BlockingConnection(parameters)
        self._channel = self._connection.channel()
        self._channel.confirm_delivery()

    def create(self) -> None:
        self._channel.exchange_declare("orders", "fanout", durable=True)
        self._channel.queue_declare("orders", durable=True)
        self._channel.queue_bind("orders", "orders")

    def is_open(self) -> bool:
        with contextlib.suppress(pika.exceptions.AMQPError):
            self._connection.process_data_events()
        return self._connection.is_open

    def write(self, value: str) -> None:
        # Without `mandatory`, the broker confirms and drops a message while the queue's node is stopped.
        persistent = pika.BasicProperties(delivery_mode=2)
        self._channel.basic_publish("orders", "", value, persistent, mandatory=True)

    def read(self) -> list[str]:
        # The messages are not acknowledged, so they return to the queue.
        values = []
        while body := self._channel.basic_get("orders")[2]:
            values.append(body.decode())
        return values

    def close(self) -> None:
        self._connection.close()


class Galera:
    """Inserts rows at the last member."""

    def __init__(self, hosts: list[str]) -> None:
        self._connection = pymysql.connect(
            host=hosts[-1], user="shop", database="shop", autocommit=True, read_timeout=PATIENCE_S
        )

    def create(self) -> None:
        self._connection.cursor().execute("create table orders (value varchar(40) primary key)")

    def is_open(self) -> bool:
        return not select.select([self._connection._sock], [], [], 0)[0]

    def write(self, value: str) -> None:
        self._connection.cursor().execute("insert into orders values (%s)", [value])

    def read(self) -> list[str]:
        cursor = self._connection.cursor()
        cursor.execute("set wsrep_sync_wait = 1")
        cursor.execute("select value from orders")
        return [value for (value,) in cursor]

    def close(self) -> None:
        self._connection.close()


class Redis:
    """Writes to the primary that the first responding Sentinel names, and waits for one replica."""

    def __init__(self, hosts: list[str]) -> None:
        self._hosts = hosts
        sentinels = redis.sentinel.Sentinel([(host, 26379) for host in hosts], socket_timeout=REDIS_TIMEOUT_S)
        try:
            host, port = sentinels.discover_master("main")
        finally:
            for sentinel in sentinels.sentinels:
                sentinel.connection_pool.disconnect()
        self._connection = redis.Connection(host, port, socket_timeout=REDIS_TIMEOUT_S)
        self._connection.connect()

    def create(self) -> None:
        """Do nothing, because the first write creates the set."""

    def is_open(self) -> bool:
        return not select.select([self._connection._sock], [], [], 0)[0]

    def write(self, value: str) -> None:
        self._connection.send_command("SADD", "orders", value)
        self._connection.read_response()
        self._connection.send_command("WAIT", 1, (REDIS_TIMEOUT_S - 1) * 1000)
        if not self._connection.read_response():
            raise TimeoutError("no replica has the value")

    def read(self) -> list[str]:
        return list(redis.Redis(self._hosts[-1], decode_responses=True).smembers("orders"))

    def close(self) -> None:
        self._connection.disconnect()


Client = RabbitMQ | Galera | Redis


def report(outcome: str, value: str, detail: str = "") -> None:
    print(outcome, value, time.strftime("%X"), detail, flush=True)


def discard(client: Client | None) -> None:
    if client is not None:
        with contextlib.suppress(Exception):
            client.close()


def keep_writing(connect: type[Client], name: str, mode: str, hosts: list[str]) -> None:
    client = None
    for number in range(WRITES_MAX):
        value = f"{name}-{number}"
        try:
            if client is not None and not client.is_open():
                report("reconnected", value)
                discard(client)
                client = None
            client = client or connect(hosts)
            client.write(value)
            report("acknowledged", value)
            is_kept = mode == "pooled"
        except Exception as error:
            report("failed", value, repr(error)[:200])
            is_kept = False
        if not is_kept:
            discard(client)
            client = None
        time.sleep(PAUSES_S[mode])


def main(program: str, name: str, mode: str, *hosts: str) -> None:
    connect = {"RabbitMQ": RabbitMQ, "Galera": Galera, "Redis": Redis}[program]
    if mode in PAUSES_S:
        keep_writing(connect, name, mode, list(hosts))
        return
    with contextlib.closing(connect(list(hosts))) as client:
        if mode == "create":
            client.create()
        else:
            print(*client.read(), sep="\n")


main(*sys.argv[1:])
