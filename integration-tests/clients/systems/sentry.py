"""Creates all of Sentry's topics as the package sentry-kafka-schemas defines them, and reads their configs back. Then it writes and
reads a record that is nearly as large as its topic allows, once for each such limit."""

import argparse
import random

import processes
import sentry_kafka_schemas
from confluent_kafka import Message, Producer
from confluent_kafka.admin import AdminClient, ConfigResource, ConfigSource, NewTopic, ResourceType

# What a batch takes besides its record's value, with the growth of random bytes under LZ4.
OVERHEAD_BYTES = 10_000


def own_configs(admin: AdminClient, topic: str) -> dict[str, str]:
    """The configs that were set for this topic."""
    (described,) = admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)]).values()
    own = ConfigSource.DYNAMIC_TOPIC_CONFIG.value
    return {name: entry.value for name, entry in described.result().items() if entry.source == own}


def write_and_read(brokers: str, topic: str, limit: int) -> None:
    value = random.Random(limit).randbytes(limit - OVERHEAD_BYTES)
    outcomes: list[object] = []

    def note(error: object, _: Message) -> None:
        outcomes.append(error)

    producer = Producer({"bootstrap.servers": brokers, "log_level": 2, "message.max.bytes": limit})
    producer.produce(topic, value, key=b"large", on_delivery=note)
    producer.flush(processes.PATIENCE)
    if outcomes != [None]:
        raise SystemExit(f"sentry: a record of {len(value)} bytes is not written to {topic}: {outcomes}")
    if [record.value() for record in processes.read_all(brokers, topic)] != [value]:
        raise SystemExit(f"sentry: the record of {len(value)} bytes in {topic} is not read back")


def test(place: processes.Place, _: argparse.Namespace) -> None:
    names = sorted(sentry_kafka_schemas.list_topics())
    wanted = {name: dict(sentry_kafka_schemas.get_topic(name)["topic_creation_config"]) for name in names}
    limits = {int(configs["max.message.bytes"]): name for name, configs in wanted.items() if "max.message.bytes" in configs}
    with place.seawall() as cluster:
        processes.create_topics(cluster.admin, *(NewTopic(name, 1, config=configs) for name, configs in wanted.items()))
        for name, configs in wanted.items():
            if (found := own_configs(cluster.admin, name)) != configs:
                raise SystemExit(f"sentry: {name} was created with {configs} and has {found}")
        for limit, name in limits.items():
            write_and_read(cluster.bootstrap, name, limit)
    print(f"{len(wanted)} topics have their configs; records of up to {max(limits)} bytes were written and read")


processes.run(test, __doc__)
