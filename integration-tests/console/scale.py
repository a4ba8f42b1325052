"""The console at full size. These cases measure times, so they need a machine that does nothing else."""

import contextlib
import os
import subprocess
import time
from concurrent.futures import Future
from functools import partial

from browser import Tab, visit
from cluster import Cluster, Console, equal
from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from playwright.sync_api import Locator, expect
from testkit.checks import wait_for
from testkit.usage import peak_mib, process_meter

TOPICS, PARTITIONS, GROUPS = 100, 100, 1000
PAGE_S_MAX = 1.0
CONSOLES, CORE_PERCENT_MAX = 10, 5.0
MIB = 1024 * 1024
# The console may hold a few records of the largest size, and nothing that grows with a search.
CONSOLE_BYTES_MAX = 1024 * MIB
SEARCHED_GB = int(os.environ.get("SEAWALL_TEST_SEARCH_GB", "10"))
MEASURED_S = int(os.environ.get("SEAWALL_TEST_MEASURE_SECONDS", "60"))


def populate(cluster: Cluster) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    for number in range(TOPICS):
        admin.create_topics([NewTopic(f"topic-{number}", PARTITIONS, 3)])[f"topic-{number}"].result()
    cluster.command("produce", "topic-0", "--key-delimiter", ":", stdin="".join(f"{number}:v\n" for number in range(10_000)).encode())
    cluster.commit("group-0", "topic-0", "earliest")
    commits: list[Future[ConsumerGroupTopicPartitions]] = []
    for number in range(1, GROUPS):
        offsets = [TopicPartition(f"topic-{number % TOPICS}", partition, 0) for partition in range(PARTITIONS)]
        commits += admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(f"group-{number}", offsets)]).values()
    equal([offset.error for commit in commits for offset in commit.result().topic_partitions or [] if offset.error], [])


def pages(tab: Tab) -> list[tuple[list[str], Locator]]:
    """The address of each page, and what is there once it has its figures."""
    main = tab.page.get_by_role("main")
    return [
        ([], tab.page.get_by_role("button", name="Data centre dc1")),
        (["topics"], tab.rows("Topics").first),
        (["topics", "topic-0"], tab.rows("Partitions").first),
        (["topics", "topic-0", "records"], tab.rows("Records").first),
        (["groups"], tab.rows("Groups").first),
        (["groups", "group-0"], tab.rows("Partitions").first),
        (["brokers"], tab.rows("Brokers").first),
        (["transactions"], main.get_by_text("There are no transactional ids")),
        (["links"], main.get_by_text("has no links")),
        (["backup"], main.get_by_text("has no backup")),
        (["access"], main.get_by_text("There are no ACLs")),
        (["charts"], main.get_by_role("img").first),
        (["events"], tab.rows("Events").first),
    ]


def core_percent(cluster: Cluster, tab: Tab) -> float:
    """The processor time that all nodes use, in percent of one core."""
    used, began = process_meter(cluster.pids()), time.monotonic()
    tab.page.wait_for_timeout(MEASURED_S * 1000)
    return 100 * used() / (time.monotonic() - began)


def many(cluster: Cluster, console: Console, tab: Tab) -> None:
    """With 10,000 partitions and 1,000 groups, every page appears within a second, and ten open consoles cost under 5 % of a core."""
    populate(cluster)
    cluster.wait("all groups", lambda: console.get("groups")["total"] == GROUPS)
    wait_for("a healthy cluster", 600, lambda: console.get("status")["state"] == "healthy", 0.2)
    slow = []
    for path, content in pages(tab):
        tab.page.goto("about:blank")
        began = time.monotonic()
        tab.open(*path)
        # Playwright's own wait looks only every 500 ms after its first tries, which would be half of the time allowed.
        wait_for("the page's figures", 30, content.is_visible, 0.05)
        took = time.monotonic() - began
        print(f"  /{'/'.join(path)}: {took:.2f} s")
        slow += [path] if took > PAGE_S_MAX else []

    tab.page.goto("about:blank")
    browser = tab.page.context.browser
    assert browser is not None
    with contextlib.ExitStack() as stack:
        # Pages on one console would share their figures. People with logins do not, and neither do processes.
        consoles = [console, *(stack.enter_context(cluster.console()) for _ in range(CONSOLES - 1))]
        for own, (path, _) in zip(consoles, pages(tab), strict=False):
            cluster.wait("the first measurement", partial(own.get, "topics"))
            stack.enter_context(visit(browser, own)).open(*path)
        watched = core_percent(cluster, tab)
    with console.frozen():
        alone = core_percent(cluster, tab)
    print(f"  the nodes use {alone:.1f} % of a core alone, and {watched:.1f} % with {CONSOLES} open consoles")
    equal(slow, [])
    assert watched - alone < CORE_PERCENT_MAX


def check_memory(console: Console) -> None:
    peak = peak_mib([console.pid])
    print(f"  the console has used at most {peak:.0f} MiB")
    assert peak * 2**20 < CONSOLE_BYTES_MAX


def huge_record(cluster: Cluster, console: Console, tab: Tab) -> None:
    """Records of 100 MiB are listed, searched, shown and downloaded."""
    cluster.command("topic", "create", "huge", "--replicas", "1", "--config", f"max.message.bytes={100 * MIB}")
    for number in range(3):
        value = f"record {number} ".encode().ljust(100 * MIB - 1024, b".") + f"end {number}".encode()
        cluster.command("produce", "huge", "--whole", stdin=value)
    began = time.monotonic()
    tab.open("topics", "huge", "records")
    expect(tab.rows("Records")).to_contain_text(["record 2", "record 1", "record 0"])
    print(f"  three records are listed after {time.monotonic() - began:.1f} s")
    tab.search("END 2")
    expect(tab.status("Progress")).to_contain_text("1 record, and there are no more")
    shown = tab.record(0, 2).get_by_role("group", name="Value")
    expect(shown).to_contain_text("of which this is the beginning")
    with tab.page.expect_download() as download:
        shown.get_by_role("link", name="Download").click()
    assert download.value.path().read_bytes() == value
    check_memory(console)


def long_search(cluster: Cluster, console: Console, tab: Tab) -> None:
    """A search through 10 GB shows its progress, can be stopped and continued, and leaves the console free for others."""
    cluster.command("topic", "create", "haystack", "--partitions", "4", "--replicas", "1")
    cluster.command("produce", "haystack", stdin=b"the needle")
    block = b"".join(os.urandom(500).hex().encode()[1:] + b"\n" for _ in range(10_000))
    with subprocess.Popen([cluster.program, "produce", "haystack"], stdin=subprocess.PIPE, env=cluster.environment) as producer:
        assert producer.stdin is not None
        producer.stdin.writelines([block] * (SEARCHED_GB * 10**9 // len(block)))
    equal(producer.returncode, 0)

    tab.open("topics", "haystack", "records", search="needle")
    progress = tab.status("Progress")
    expect(progress).to_contain_text("Searched")
    tab.button("Cancel").click()
    expect(progress).to_contain_text("Stopped at 0 records")
    tab.button("Continue").click()
    began, longest = time.monotonic(), 0.0

    def has_ended() -> bool:
        nonlocal longest
        asked = time.monotonic()
        console.get("topics")
        text = progress.inner_text()
        longest = max(longest, time.monotonic() - asked)
        return "there are no more" in text

    wait_for("the end of the search", 1800, has_ended, 0.2)
    print(f"  {progress.inner_text()} That took {time.monotonic() - began:.0f} s, and console and page answered within {longest:.2f} s")
    expect(tab.rows("Records")).to_contain_text(["the needle"])
    assert longest < PAGE_S_MAX
    check_memory(console)
