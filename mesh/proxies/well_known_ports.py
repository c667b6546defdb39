"""The usual ports of protocols that do not work at a port that is declared as HTTP, with the protocols' names."""

SERVER_FIRST = {
    21: "FTP",
    22: "SSH",
    25: "SMTP",
    110: "POP3",
    143: "IMAP",
    587: "SMTP",
    3306: "MySQL",
    4222: "NATS",
    6222: "NATS",
}
"""Their clients wait for the server's greeting, and so hang without an error."""

NOT_HTTP = SERVER_FIRST | {
    1883: "MQTT",
    2181: "ZooKeeper",
    5432: "PostgreSQL",
    5672: "AMQP",
    6379: "Redis",
    9092: "Kafka",
    9093: "Kafka",
    11211: "Memcached",
    27017: "MongoDB",
}
