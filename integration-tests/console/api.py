"""The console's API without a browser: every action against the command that it shows, and the corners of the record browser."""

from collections.abc import Callable
from functools import partial
from typing import Any

from browser import Tab
from cluster import Cluster, Console, Refused, equal, refusal

# A shell or a parser of options would take it for something else.
AWKWARD = "--it's $HOME `a` \"b\"; *"
PASSWORD = "correct horse"

Perform = Callable[[str, dict[str, str]], None]


def change_topics(cluster: Cluster, console: Console, perform: Perform, name: str) -> None:
    def described() -> Any:
        return cluster.view("topic", "describe", name)["topics"][0]

    perform("topic.create", {"topic": name, "partitions": "2", "replicas": "3", "survive": "broker", "configs": "segment.ms=7200000"})
    equal(described()["configs"], {"segment.ms": "7200000", "survive": "broker"})
    perform("topic.configure", {"topic": name, "configs": "retention.ms=-1", "unset": "segment.ms"})
    perform("topic.add-partitions", {"topic": name, "partitions": "3"})
    perform("topic.set-replicas", {"topic": name, "replicas": "4"})
    cluster.wait("four replicas of three partitions", lambda: [len(part["isr"]) for part in described()["partitions"]] == [4, 4, 4])
    equal(described()["configs"], {"retention.ms": "-1", "survive": "broker"})

    value = f"{AWKWARD}\nsecond line\n"
    perform("record.produce", {"topic": name, "partition": "1", "key": AWKWARD, "value": value, "headers": f"a={AWKWARD}\nb="})
    perform("record.produce", {"topic": name, "partition": "1", "key": "gone", "tombstone": "true"})
    tombstone, record = console.records(name)
    equal([record["partition"], record["key"]["text"], record["value"]["text"], tombstone["value"]], [1, AWKWARD, value, None])
    equal([(header["key"], header["value"]["text"]) for header in record["headers"]], [("a", AWKWARD), ("b", "")])

    perform("group.reset", {"group": AWKWARD, "to": "latest", "topics": f"{name}/1"})
    perform("group.reset", {"group": AWKWARD, "shift_by": "-1"})
    equal(cluster.committed(AWKWARD), [1])
    perform("group.delete", {"group": AWKWARD})
    assert AWKWARD not in [group["group"] for group in cluster.view("group", "list")["groups"]]

    perform("topic.trim", {"topic": name, "partition": "1", "before": "1"})
    perform("topic.delete", {"topic": name})
    perform("topic.restore", {"topic": name, "new_name": f"{name}-again", "allow_incomplete_copy": "true"})
    equal([record["offset"] for record in console.records(f"{name}-again")], [1])


def change_access(cluster: Cluster, perform: Perform) -> None:
    def users() -> list[str]:
        return [user["name"] for user in cluster.view("user", "list")["users"]]

    perform("user.set", {"user": AWKWARD, "password": PASSWORD})
    assert AWKWARD in users()
    perform("user.remove", {"user": AWKWARD})
    assert AWKWARD not in users()

    acl = {"principal": AWKWARD, "operation": "read", "resource": "group", "pattern": "prefixed", "name": AWKWARD}
    acls = [acl, acl | {"effect": "deny"}, acl | {"host": "127.0.0.1"}, {"principal": AWKWARD, "resource": "cluster", "operation": "alter"}]
    for added in acls:
        perform("acl.add", added)
    for count, removed in enumerate(acls, 1):
        perform("acl.remove", removed)
        equal(len(cluster.view("acl", "list", f"--of={AWKWARD}")["acls"]), len(acls) - count)

    quota = {"user": "*", "client_id": AWKWARD, "quota": "consumer_byte_rate"}
    stored = {"user": "", "client_id": AWKWARD, "address": None, "quota": "consumer_byte_rate", "value": 2e6}
    perform("quota.set", quota | {"value": "2000000"})
    assert stored in cluster.view("quota", "list")["quotas"]
    perform("quota.remove", quota)
    assert stored not in cluster.view("quota", "list")["quotas"]


def change_brokers(cluster: Cluster, perform: Perform) -> None:
    perform("balancer.pause", {})
    cluster.wait("the pause", lambda: cluster.view("balance", "status")["state"] == "paused")
    perform("broker.drain", {"broker": "6"})
    cluster.wait("the drain", lambda: len(cluster.view("partition", "status")["draining"]) == 1)
    perform("broker.undrain", {"broker": "6"})
    cluster.wait("the end of the drain", lambda: not cluster.view("partition", "status")["draining"])
    perform("balancer.resume", {})
    cluster.wait("the end of the pause", lambda: cluster.view("balance", "status")["state"] != "paused")


def replace_topic(cluster: Cluster, console: Console) -> None:
    """Neither a plan nor a listed record passes to a new topic of the same name."""
    cluster.fill("replaced", ["old"])
    inputs = {
        "topic.trim": {"partition": "0", "before": "end"},
        "topic.configure": {"configs": "retention.ms=1"},
        "topic.add-partitions": {"partitions": "9"},
        "record.produce": {"key": "gone", "tombstone": "true"},
    }
    requests = [{"action": action, "input": values | {"topic": "replaced"}} for action, values in inputs.items()]
    planned = [(request, console.post("actions/plan", **request)["subject"]) for request in requests]
    place = {"topic": "replaced", "partition": 0, "offset": 0, "identity": console.records("replaced")[0]["identity"]}
    equal(console.get("record", **place)["value"]["text"], "old")
    cluster.command("topic", "delete", "replaced", "--yes")
    cluster.fill("replaced", ["new"])
    for request, subject in planned:
        equal(refusal(partial(console.post, "actions/apply", subject=subject, confirm="replaced", **request)), "refused")
    equal([record["value"]["text"] for record in console.records("replaced")], ["new"])
    for path in ["record", "record/download"]:
        equal(refusal(partial(console.get, path, **place)), "not-found")
    # Callers written for release 0.3 give no subject.
    for request in requests:
        console.post("actions/apply", confirm="replaced", **request)


def actions(cluster: Cluster, console: Console, _: Tab) -> None:
    """Each action and its command have the same effect, and the server itself asks for the name."""
    performed, confirmed = set(), set()

    def by_console(action: str, values: dict[str, str]) -> None:
        plan = console.post("actions/plan", action=action, input=values)
        assert PASSWORD not in str(plan)
        apply = partial(console.post, "actions/apply", action=action, input=values, subject=plan["subject"])
        if plan["confirm"] is not None:
            equal([refusal(apply), refusal(partial(apply, confirm="yes"))], ["invalid", "invalid"])
            confirmed.add(action)
        apply(confirm=plan["confirm"])
        performed.add(action)

    def by_command(action: str, values: dict[str, str]) -> None:
        cluster.shell(console.post("actions/plan", action=action, input=values)["command"], PASSWORD)

    for perform in [by_console, by_command]:
        change_topics(cluster, console, perform, perform.__name__)
        change_access(cluster, perform)
        change_brokers(cluster, perform)
    in_browser = {"link.pause", "link.resume", "transaction.abort"}
    equal(performed | in_browser, {action["id"] for action in console.get("actions")["actions"]})
    destructive = {"topic.add-partitions", "topic.trim", "topic.delete", "group.reset", "group.delete", "broker.drain", "user.remove"}
    equal((destructive | {"acl.remove"}) - confirmed, set())

    cluster.command("quota", "set", "--client-id", "*", "producer_byte_rate=1000000")
    equal(refusal(lambda: by_console("quota.set", {"client_id": "*", "value": "1"})), "refused")

    replace_topic(cluster, console)

    cluster.fill("aging", ["old"])
    equal(console.post("actions/plan", action="topic.configure", input={"topic": "aging", "configs": "survive=none"})["confirm"], "aging")
    shorter = {"topic": "aging", "configs": "retention.ms=1"}
    cluster.wait("a plan that deletes", lambda: console.post("actions/plan", action="topic.configure", input=shorter)["confirm"] == "aging")


def listings(cluster: Cluster, console: Console, _: Tab) -> None:
    """Records from an offset or a time, in many partitions, after a trim, and of the largest and the oddest kinds."""

    def values(**request: Any) -> list[str]:
        return [record["value"]["text"] for record in console.records("numbers", **request)]

    numbers = [str(number) for number in range(3000)]
    cluster.fill("numbers", [], partitions=70)
    cluster.command("produce", "numbers", "--key-delimiter", ":", stdin="".join(f"{number}:{number}\n" for number in numbers).encode())
    newest_first = console.records("numbers", limit=200)
    equal(sorted((record["value"]["text"] for record in newest_first), key=int), numbers)
    times = [record["timestamp"] for record in newest_first]
    equal(times, sorted(times, reverse=True))
    equal(sorted(values(search="77"), key=int), [number for number in numbers if "77" in number])
    equal(len(values(limit=200, **{"from": f"@{times[100]}"})), sum(time >= times[100] for time in times))
    equal(values(**{"from": f"@{times[0] + 1}"}), [])

    in_one = values(partition=5, **{"from": "earliest"})
    equal([values(partition=5, limit=7), values(partition=5, **{"from": "10"})], [in_one[::-1], in_one[10:]])
    begun = console.post("records", topic="numbers", partition=5, limit=1)
    cluster.command("topic", "trim", "numbers", "--partition", "5", "--before", str(len(in_one) - 2))
    rest = console.post("records", topic="numbers", partition=5, cursor=begun["cursor"])
    equal([[record["value"]["text"] for record in rest["records"]], rest["cursor"]], [[in_one[-2]], None])

    tail = console.post("records/tail", topic="numbers", partition=0)
    cluster.command("produce", "numbers", "--partition", "0", stdin="".join(f"{number}\n" for number in numbers).encode())
    tail = console.post("records/tail", topic="numbers", partition=0, cursor=tail["cursor"])
    equal([[record["value"]["text"] for record in tail["records"]], tail["skipped"]], [numbers[:-51:-1], 2950])

    large = bytes(range(256)) * 4000
    cluster.fill("large", [])
    cluster.command("produce", "large", "--whole", stdin=large)
    listed, detailed = console.records("large")[0]["value"], console.get("record", topic="large", partition=0, offset=0)["value"]
    equal([listed["size"], listed["hex"], detailed["hex"] == large[: 256 * 1024].hex()], [len(large), large[:2048].hex(), True])
    assert console.fetch("record/download?topic=large&partition=0&offset=0") == large

    equal(refusal(lambda: console.post("records", topic="large", cursor=begun["cursor"])), "refused")
    for field, wrong in [("limit", 201), ("partition", 70), ("from", "yesterday"), ("cursor", "?"), ("search", "x" * 1025)]:
        equal(refusal(partial(console.post, "records", topic="numbers", **{field: wrong})), "invalid")
    equal(refusal(lambda: console.post("records", topic="absent")), "not-found")


def mirror(cluster: Cluster, _: Console, __: Tab) -> None:
    """The console of a mirror stays there, although the link sends readers and writers to the owner."""
    cluster.fill("copied", ["first"])
    with cluster.console("-b", "west") as west:
        cluster_id = west.get("status")["cluster_id"]
        cluster.wait("the copy", lambda: any(row["name"] == "copied" and row["records"] for row in west.get("topics")["rows"]))
        cluster.command("link", "alter", "dr", "--redirect", "-b", "west")
        # A console that has looked up no topic yet is the one that could move.
        with cluster.console("-b", "west") as fresh:

            def is_sent_away() -> bool:
                try:
                    fresh.records("copied")
                except Refused as refused:
                    return "--redirect" in str(refused)
                return False

            cluster.wait("the mirror's refusal", is_sent_away)
            equal(refusal(lambda: fresh.post("actions/apply", action="record.produce", input={"topic": "copied", "value": "no"})), "refused")
            fresh.post("actions/apply", action="user.set", input={"user": "western", "password": PASSWORD})
            equal(fresh.get("status")["cluster_id"], cluster_id)
    equal(["western" in cluster.command("user", "list", "-b", region) for region in ["east", "west"]], [False, True])


def revoked(cluster: Cluster, console: Console, _: Tab) -> None:
    """Charts lose what their user may no longer see, and a plan does not pass to the next login."""
    cluster.command("user", "set", "auditor", stdin=PASSWORD.encode())
    cluster.command("acl", "allow", "auditor", "describe", "--cluster")
    console.post("login", user="auditor", password=PASSWORD)
    cluster.wait("a point in the chart", lambda: any(console.get("history")["series"]["active_brokers"]))
    cluster.command("acl", "deny", "auditor", "describe", "--cluster")
    cluster.wait("an empty chart", lambda: not any(console.get("history")["series"]["active_brokers"]))

    request = {"action": "topic.create", "input": {"topic": "planned", "replicas": "1"}}
    console.post("login", user="admin", password=cluster.password("admin"))
    plan = console.post("actions/plan", **request)
    console.post("login", user="auditor", password=PASSWORD)
    cluster.command("acl", "allow", "auditor", "create", "--topic", "planned")
    equal(refusal(lambda: console.post("actions/apply", user=plan["user"], **request)), "refused")
    assert "planned" not in cluster.command("topic", "list")


def lost_records(cluster: Cluster, console: Console, _: Tab) -> None:
    """The live tail and a listing notice that an unclean election has replaced records."""
    cluster.command("topic create lossy --partitions 1 --replicas 2 --config min.insync.replicas=1")
    cluster.command("partition move lossy/0 --to 1,2 --wait 1m")
    cluster.command("produce lossy", stdin=b"kept\n")
    step = console.post("records/tail", topic="lossy")

    def tail(field: str) -> bool:
        step.update(console.post("records/tail", topic="lossy", cursor=step["cursor"]))
        return bool(step[field])

    cluster.dev("kill broker-1")
    cluster.command("produce lossy", stdin=b"lost 1\nlost 2\n")
    cluster.wait("the new records", lambda: tail("records"))
    equal((len(step["records"]), step["restarted"]), (2, False))
    cursor = console.post("records", topic="lossy", limit=1)["cursor"]

    cluster.dev("kill broker-2")
    unconfirmed = "Partition 0 is unconfirmed: no leader has said that the listed records still exist."
    assert unconfirmed in console.post("records", topic="lossy", cursor=cursor)["problems"]

    cluster.dev("start broker-1")
    cluster.wait("an election", lambda: cluster.attempt("partition elect lossy/0 --unclean --now --yes").returncode == 0)
    cluster.command("produce lossy", stdin=b"new 1\nnew 2\nnew 3\n")
    cluster.wait("the tail to begin again", lambda: tail("restarted"))
    equal([record["value"]["text"] for record in step["records"]], ["new 3", "new 2", "new 1", "kept"])
    equal(refusal(lambda: console.post("records", topic="lossy", cursor=cursor)), "refused")
