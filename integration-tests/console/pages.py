"""What a person does with the console, in a browser. The command line checks that it has really happened."""

import json
import re
from contextlib import suppress

from browser import Tab
from cluster import Cluster, Console, Refused, equal, refusal
from confluent_kafka import Producer
from playwright.sync_api import expect

MARKUP = """<img src=x onerror=alert(1)><script>alert(2)</script>"'&amp; $(echo) /?#%41"""
# How often the pages ask for what changes seldom.
SELDOM_MS = 15_000


def topic(cluster: Cluster, console: Console, tab: Tab) -> None:
    """Create a topic, produce, find a record, follow new ones, delete the topic, and restore it."""
    tab.open()
    tab.follow("Pages", "Topics")
    plan = tab.plan("Create topic", {"Name": "orders", "Partitions": "3"})
    expect(plan.get_by_role("group", name="Command")).to_contain_text("seawall topic create orders --partitions 3")
    assert "orders" not in cluster.command("topic", "list"), "a plan changes nothing"
    tab.apply("Create topic")
    tab.link("orders").click()
    expect(tab.rows("Partitions")).to_have_count(3)

    tab.follow("Sections", "Records")
    tab.plan("Produce record", {"Key": "order-1", "Value": '{"item":"Anchor"}', "Headers": "source=web", "Partition": "1"})
    tab.apply("Produce record")
    written = cluster.view("consume", "orders", "--from", "earliest", "--count", "1")
    equal([written["key"], written["value"], written["headers"]], ["order-1", '{"item":"Anchor"}', [{"key": "source", "value": "web"}]])
    expect(tab.rows("Records")).to_have_count(1)

    cluster.command("produce", "orders", "--partition", "1", stdin="".join(f"filler {number}.\n" for number in range(5000)).encode())
    tab.search("")
    expect(tab.rows("Records").first).to_contain_text("filler 4999.")
    tab.button("Load more").click()
    expect(tab.rows("Records")).to_have_count(100)
    expect(tab.rows("Records").last).to_contain_text("filler 4900.")

    tab.search("anchor")
    expect(tab.status("Progress")).to_contain_text("1 record, and there are no more")
    record = tab.record(1, 0)
    expect(record.get_by_role("group", name="Value")).to_contain_text('"item": "Anchor"')
    expect(record.get_by_role("group", name="Headers")).to_contain_text("source")
    with tab.page.expect_download() as download:
        record.get_by_role("group", name="Value").get_by_role("link", name="Download").click()
    equal(download.value.path().read_text(), '{"item":"Anchor"}')
    tab.button("Hex").click()
    expect(record.get_by_role("group", name="Value")).to_contain_text("7b 22 69 74")
    tab.button("Text").click()

    tab.button("Live tail").click()
    expect(tab.status("Progress")).to_contain_text("Live: 1 record")
    cluster.command("produce", "orders", "--partition", "2", stdin=b"rope\nanother anchor\n")
    expect(tab.rows("Records").first).to_contain_text("another anchor")
    expect(tab.status("Progress")).to_contain_text("Live: 2 records")

    tab.follow("Sections", "Settings")
    tab.plan("Delete topic")
    tab.apply("Delete topic", "orders")
    expect(tab.rows("Deleted topics")).to_contain_text("orders")
    tab.button("Restore orders").click()
    tab.button("Show plan").click()
    tab.apply("Restore topic")
    expect(tab.link("orders")).to_be_visible()
    expect(tab.region("Deleted topics")).to_have_count(0)
    equal(len(console.records("orders", search="anchor")), 2)


def settings(cluster: Cluster, console: Console, tab: Tab) -> None:
    """A change that somebody else makes to a topic's configs appears without a reload."""
    cluster.fill("tuned", [])
    tab.page.clock.install()
    tab.open("topics", "tuned", "settings")
    row = tab.rows("Configs").filter(has=tab.page.get_by_role("cell", name="retention.ms", exact=True))
    expect(row).to_be_visible()
    change = {"action": "topic.configure", "input": {"topic": "tuned", "configs": "retention.ms=987654321"}}
    console.post("actions/apply", subject=console.post("actions/plan", **change)["subject"], **change)
    tab.page.clock.fast_forward(SELDOM_MS)
    expect(row).to_contain_text("987654321")


def reset(cluster: Cluster, console: Console, tab: Tab) -> None:
    """Reset a group after a preview, and see its lag change."""
    cluster.fill("invoices", [str(number) for number in range(100)])
    cluster.commit("billing", "invoices", "90")
    tab.open("groups")
    tab.link("billing").click()
    plan = tab.plan("Reset offsets", {"Reset to": "23"})
    expect(tab.rows("Plan").get_by_role("cell")).to_have_text(["invoices", "0", "90", "23", "77"])
    expect(plan).to_contain_text("read up to 67 records again")
    equal(cluster.committed("billing"), [90])
    tab.apply("Reset offsets", "billing")
    equal(cluster.committed("billing"), [23])
    expect(tab.rows("Partitions").get_by_role("cell", name="77", exact=True)).to_be_visible()


def markup(cluster: Cluster, console: Console, tab: Tab) -> None:
    """Records and names with HTML and scripts are shown as text."""

    def shows_as_text() -> None:
        expect(tab.page.get_by_role("main")).to_contain_text(MARKUP)
        equal(tab.page.locator("img[src=x], body script").count(), 0)

    cluster.fill("markup", [])
    cluster.command("produce", "markup", "--key", MARKUP, "--header", f"<b>name</b>={MARKUP}", stdin=json.dumps({MARKUP: MARKUP}).encode())
    cluster.command("produce", "markup", stdin=MARKUP.encode())
    tab.open("topics", "markup", "records", search=MARKUP)
    expect(tab.rows("Records")).to_have_count(2)
    expect(tab.record(0, 1).get_by_role("group", name="Value")).to_contain_text(MARKUP)
    record = tab.record(0, 0)
    expect(record.get_by_role("group", name="Value")).to_contain_text("<script>alert(2)</script>")
    expect(record.get_by_role("group", name="Headers")).to_contain_text(f"<b>name</b>{MARKUP}")
    shows_as_text()

    cluster.commit(MARKUP, "markup", "latest")
    tab.follow("Pages", "Groups")
    tab.link(MARKUP).click()
    expect(tab.title()).to_have_text(MARKUP)
    expect(tab.plan("Reset offsets", {"Reset to": "earliest"})).to_contain_text(f"offsets of group {MARKUP} in")
    shows_as_text()
    tab.apply("Reset offsets", MARKUP)
    equal(cluster.committed(MARKUP), [0])

    cluster.command("user", "set", MARKUP, stdin=b"a password")
    cluster.command("acl", "allow", MARKUP, "read", "--group", MARKUP)
    cluster.command("quota", "set", "--client-id", MARKUP, "producer_byte_rate=1000000")
    tab.follow("Pages", "Access")
    for table in ["Users", "ACLs", "Quotas"]:
        expect(tab.rows(table).filter(has_text=MARKUP)).to_have_count(1)
    shows_as_text()


def transaction(cluster: Cluster, console: Console, tab: Tab) -> None:
    """Find a hanging transaction, and abort it, but not with the plan for the one before."""
    cluster.fill("payments", ["before"])
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": MARKUP, "transaction.timeout.ms": 600_000})
    producer.init_transactions(60)
    cluster.fill("refunds", [])
    producer.begin_transaction()
    producer.produce("refunds", b"finished")
    equal(producer.flush(60), 0)
    tab.open("transactions", MARKUP)
    dialog = tab.plan("Abort transaction")
    dialog.get_by_label("Type the name to confirm").fill(MARKUP)
    producer.commit_transaction(60)
    producer.begin_transaction()
    producer.produce("payments", b"unfinished")
    equal(producer.flush(60), 0)
    cluster.command("produce", "payments", stdin=b"after")
    dialog.get_by_role("button", name="Abort transaction").click()
    expect(dialog.get_by_role("alert")).to_contain_text("nothing was changed")

    def values(committed_only: bool) -> list[str]:
        return [record["value"]["text"] for record in console.records("payments", committed_only=committed_only)]

    held = console.post("records", topic="payments", committed_only=True)
    equal([values(False), [record["value"]["text"] for record in held["records"]]], [["after", "unfinished", "before"], ["before"]])
    equal(held["problems"], ["Partition 0 is listed only up to an open transaction, which committed records may follow."])
    tab.open("transactions")
    tab.link(MARKUP).click()
    tab.plan("Abort transaction")
    expect(tab.rows("Plan")).to_contain_text("payments")
    tab.apply("Abort transaction", MARKUP)
    cluster.wait("its end", lambda: not console.post("records", topic="payments", committed_only=True)["problems"])
    cluster.wait("readers to get past the transaction", lambda: values(True) == ["after", "before"])
    equal(refusal(lambda: console.get("record", topic="payments", partition=0, offset=3)), "not-found")


def drain(cluster: Cluster, console: Console, tab: Tab) -> None:
    """A broker's page offers either to drain it, or to end that."""
    tab.open("brokers", "5")
    for title, other, name in [("Drain broker", "Undrain broker", "5"), ("Undrain broker", "Drain broker", None)]:
        expect(tab.button(title)).to_be_visible()
        expect(tab.button(other)).to_have_count(0)
        tab.plan(title)
        tab.apply(title, name)
    cluster.wait("the end of the drain", lambda: not cluster.view("partition", "status")["draining"])


def backup(cluster: Cluster, console: Console, tab: Tab) -> None:
    """The timeline begins where the store says that the window does."""
    tab.page.clock.install()
    tab.open("backup")
    expect(tab.region("Window")).to_contain_text(re.compile("Any time from .* can be restored"))
    with tab.page.expect_request("**/api/backup/window"):
        tab.page.clock.fast_forward(SELDOM_MS)
    listed = cluster.view("backup", "list", "--from", f"file://{cluster.folder}/backup")
    equal(console.get("backup/window")["oldest_cut"], listed["histories"][0]["oldest_cut"])


def events(cluster: Cluster, console: Console, tab: Tab) -> None:
    """The timeline shows a fencing without a reload, with the reason that the command line gives."""
    tab.open("events")
    expect(tab.rows("Events").first).to_be_visible()
    cluster.dev("kill", "--dc", "dc2")
    fenced = tab.rows("Events").filter(has_text="broker-fenced").first
    expect(fenced).to_be_visible()
    listed = [event for event in cluster.view("events")["events"] if event["kind"] == "broker-fenced"]
    expect(fenced).to_contain_text(listed[-1]["reason"])
    cluster.dev("start", "--dc", "dc2")
    cluster.wait("a healthy cluster", lambda: console.get("status")["state"] == "healthy")


def data_centre(cluster: Cluster, console: Console, tab: Tab) -> None:
    """Watch a data centre die and return, and then the whole cluster stop, without reloading the page."""
    tab.open()
    state, site = tab.status("Cluster state"), tab.page.get_by_role("button", name="Data centre dc2")
    expect(state).to_have_text("Healthy")
    site.click()
    expect(tab.region("Cost of the loss")).to_contain_text(re.compile("dc2 were lost now.*Goes on"))

    cluster.dev("kill", "--dc", "dc2")
    expect(site).to_have_accessible_name(re.compile("Data centre dc2 (down|lost)"))
    expect(state).to_contain_text("Weak")
    expect(tab.region("Health").get_by_role("listitem").first).to_contain_text("To do")
    nodes = cluster.nodes()
    dead, alive = (next(node["address"] for node in nodes if (node["role"], node["dc"]) == ("broker", dc)) for dc in ["dc2", "dc3"])
    with cluster.console("-b", f"{dead},{alive}") as other:
        other.get("status")
        equal(other.post("actions/plan", action="balancer.pause")["command"], f"seawall balance pause -b {alive}")

    cluster.dev("start", "--dc", "dc2")
    expect(site).to_have_accessible_name("Data centre dc2 up")
    expect(state).to_have_text("Healthy")

    cluster.fill("last-seen", ["a record"])
    cluster.dev("kill", "controller-1", "controller-2")
    cluster.wait("no controller", lambda: "no controller is active" in json.dumps(console.get("topics")))
    with cluster.console() as late:

        def lists_the_topic() -> bool:
            with suppress(Refused):
                return any(row["name"] == "last-seen" for row in late.get("topics")["rows"])
            return False

        cluster.wait("topics in a console that has started without a controller", lists_the_topic)

    for dc in ["dc1", "dc2", "dc3"]:
        cluster.dev("kill", "--dc", dc)
    expect(tab.region("Age of the figures")).to_contain_text(re.compile(r"The cluster is down.* up to \d.* old"))
    expect(site).to_be_visible()


def denied(cluster: Cluster, console: Console, tab: Tab) -> None:
    """Log in, and be held to the cluster's ACLs, under one's own name in its audit log."""
    cluster.fill("ledger", ["for readers"])
    cluster.fill("salaries", ["for nobody"])
    cluster.command("acl", "allow", "app", "read", "--topic", "ledger")
    equal(refusal(lambda: console.records("ledger")), "login")
    tab.open("topics")
    tab.log_in("app", "a wrong password")
    expect(tab.page.get_by_role("alert")).to_be_visible()
    tab.log_in("app", cluster.password("app"))
    expect(tab.link("ledger")).to_be_visible()
    expect(tab.link("salaries")).to_have_count(0)

    tab.open("topics", "ledger", "records")
    expect(tab.rows("Records")).to_contain_text("for readers")
    tab.follow("Sections", "Settings")
    dialog = tab.plan("Delete topic")
    dialog.get_by_label("Type the name to confirm").fill("ledger")
    dialog.get_by_role("button", name="Delete topic").click()
    expect(dialog.get_by_role("alert")).to_contain_text("Denied.")
    assert "ledger" in cluster.command("topic", "list")

    def is_audited() -> bool:
        lines = (cluster.folder / "audit.jsonl").read_text().splitlines()
        return any(all(word in line for word in ['"denied"', '"User:app"', "DeleteTopic"]) for line in lines)

    cluster.wait("the denial in the audit log", is_audited)
    console.post("login", user="app", password=cluster.password("app"))
    cluster.command("acl", "allow", "app", "describe", "--topic", "salaries")
    equal(refusal(lambda: console.records("salaries")), "denied")
    equal(refusal(lambda: console.get("record/download", topic="salaries", partition=0, offset=0)), "denied")


def link(cluster: Cluster, console: Console, tab: Tab) -> None:
    """Pause and resume a link."""
    cluster.fill("mirrored", ["first"])
    name = console.get("links")["links"][0]["name"]
    tab.open("links")
    tab.link(name).click()
    expect(tab.rows("Partitions").filter(has_text="mirrored")).to_have_count(1)
    for title, is_paused in [("Pause link", True), ("Resume link", False)]:
        expect(tab.plan(title).get_by_role("group", name="Command")).to_contain_text(f"seawall link {title.split()[0].lower()} {name}")
        tab.apply(title)
        equal(cluster.view("link", "describe", name)["paused"], is_paused)


def read_only(cluster: Cluster, console: Console, tab: Tab) -> None:
    """With --read-only, records can be read, and there is no action: neither a button nor a route."""
    cluster.fill("exhibit", ["look only"])
    tab.open("topics", "exhibit", "records")
    expect(tab.rows("Records")).to_contain_text("look only")
    expect(tab.button("Produce record")).to_have_count(0)
    equal(console.get("actions"), {"actions": []})
    request = {"action": "topic.delete", "input": {"topic": "exhibit"}, "confirm": "exhibit"}
    equal(refusal(lambda: console.post("actions/plan", **request)), "read-only")
    equal(refusal(lambda: console.post("actions/apply", **request)), "read-only")
