"""One partition that is far behind, across 150 ms and 1 Gbit/s: the throttle, the speed without it, and the mirror's memory."""

import argparse
import time

from regions import started, without_syncs
from testkit.checks import Failure
from testkit.records import Growth, fill
from testkit.report import Figure
from testkit.seawall import LINK
from testkit.usage import peak_mib

TOPIC = "backlog"
RECORD_BYTES = 10_000
RECORDS = 100_000
BANDWIDTH = 125_000_000
THROTTLE = 10_000_000
# For the throttle's burst to be spent, and for connections to be opened.
SETTLING_SECONDS = 3
WATCHED_SECONDS = 4
MEMORY_GOAL_MIB = 384


def run(options: argparse.Namespace) -> list[Figure]:
    with started(options, "--no-link") as regions:
        regions["east"].dev(f"wan --bandwidth {BANDWIDTH}")
        without_syncs(regions)
        regions["east"].command(f"topic create {TOPIC} --partitions 1 --replicas 1")
        fill(regions["east"].bootstrap, TOPIC, 1, RECORDS, RECORD_BYTES)
        brokers, copy = regions["west"].pids("broker"), Growth(regions["west"].bootstrap, TOPIC, 1)
        idle_mib = peak_mib(brokers)

        regions["west"].command(f"link create {LINK} --peer east --topics {TOPIC} --throttle {THROTTLE}")
        copy.reach(1, options.patience)
        time.sleep(SETTLING_SECONDS)
        throttled = copy.per_second(WATCHED_SECONDS) * RECORD_BYTES

        regions["west"].command(f"link alter {LINK} --throttle off")
        time.sleep(SETTLING_SECONDS)
        free = copy.per_second(WATCHED_SECONDS) * RECORD_BYTES
        if copy.records() >= RECORDS:
            raise Failure("the mirror has caught up while its speed was being measured")
        copy.reach(RECORDS, options.patience)
        return [
            Figure("speed under a throttle, % of it", 100 * throttled / THROTTLE, 105),
            Figure("speed of one partition, % of 1 Gbit/s", 100 * free / BANDWIDTH, 90, more_is_better=True),
            Figure("growth of a broker's memory while 1 GB behind, MiB", peak_mib(brokers) - idle_mib, MEMORY_GOAL_MIB),
        ]
