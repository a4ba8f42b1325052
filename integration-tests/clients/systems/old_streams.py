"""Kafka Streams 2.2 counts words. It creates its repartition topic with configs that later versions leave alone, such as
`segment.index.bytes`. Fails unless all counts are right."""

import argparse
import collections
import random

import processes
from confluent_kafka.admin import NewTopic

LINES = 1_000
WORDS = [f"word{number}" for number in range(100)]
PARTITIONS = 3


def test(place: processes.Place, _: argparse.Namespace) -> None:
    numbers = random.Random(1)
    lines = [numbers.choices(WORDS, k=5) for _ in range(LINES)]
    expected = collections.Counter(word for line in lines for word in line)
    with place.seawall() as cluster:
        processes.create_topics(cluster.admin, *(NewTopic(name, PARTITIONS) for name in ("lines", "counts")))
        records = [{"value": " ".join(line), "partition": number % PARTITIONS} for number, line in enumerate(lines)]
        processes.write(cluster.bootstrap, "lines", records)
        place.start("streams", *place.java("old_streams", "OldWordCount", cluster.bootstrap, place.folder / "state"))

        def latest_counts() -> dict[str, int]:
            return {record.key().decode(): int(record.value()) for record in processes.read_all(cluster.bootstrap, "counts")}

        place.wait_until("every word has its count", lambda: latest_counts() == expected)
        repartitions = [name for name in cluster.admin.list_topics(timeout=processes.PATIENCE).topics if name.endswith("-repartition")]
    if not repartitions:
        raise SystemExit("old_streams: no repartition topic was created")
    print(f"{expected.total()} words were counted through {repartitions[0]}")


processes.run(test, __doc__)
