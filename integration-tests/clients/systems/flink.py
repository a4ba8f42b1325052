"""Flink's exactly-once sink with its default transaction timeout of an hour. It is refused with an error that it shows until the
cluster's limit is raised. Then it writes each number exactly once, although the job fails halfway."""

import argparse
import collections
import subprocess

import processes
from confluent_kafka.admin import NewTopic

COUNT = 20_000
PARTITIONS = 3


def test(place: processes.Place, _: argparse.Namespace) -> None:
    with place.seawall() as cluster:
        processes.create_topics(cluster.admin, NewTopic("numbers", PARTITIONS))
        job = place.java("flink", "NumbersJob", cluster.bootstrap, COUNT)

        def run_job() -> str:
            done = subprocess.run(job, capture_output=True, text=True, timeout=processes.PATIENCE, check=False)
            return done.stdout + done.stderr

        output = run_job()
        if "transaction.max.timeout.ms" not in output:
            raise SystemExit(f"flink: it does not say that its timeout is above the limit:\n{output}")
        cluster.command("config", "set", "transaction.max.timeout.ms=3600000")
        output = run_job()
        if "finished after a restore" not in output:
            raise SystemExit(f"flink: the job did not finish:\n{output}")

        def written() -> collections.Counter[int]:
            return collections.Counter(int(record.value()) for record in processes.read_all(cluster.bootstrap, "numbers"))

        # The markers of the last transactions may still be on their way.
        place.wait_until("all numbers are committed", lambda: len(written()) >= COUNT)
        if written() != collections.Counter(range(COUNT)):
            raise SystemExit(f"flink: {written().total()} records were committed for {COUNT} numbers")
    print(f"{COUNT} numbers were written exactly once, across a restore")


processes.run(test, __doc__)
