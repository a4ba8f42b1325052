"""The faults, each with the recovery that the manual gives for it. Each begins with two healthy clusters."""

import json
import re
import shutil
import time
from functools import partial
from typing import Any

from judging import Contents, excuse
from testkit.checks import expect
from testkit.records import number_in, read_committed
from testkit.seawall import LINK, Dev, crash
from workload import COPIES, KEYS, TRANSFERS
from world import World

# From too short to be noticed, to long enough for a broker to be fenced and a member's session to end.
OUTAGE_SECONDS = (0.2, 8)
# The RPO in a report is rounded, and is not measured at the very moment at which the failover begins.
RPO_SLACK_MS = 100


def names(nodes: list[Any]) -> list[str]:
    return [f"{node['role']}-{node['id']}" for node in nodes]


def mortal(world: World, cluster: Dev, role: str | None = None) -> list[Any]:
    return [node for node in cluster.nodes(role) if (cluster, node["dc"]) != world.spared]


def tell(world: World, cluster: Dev, what: object) -> None:
    print(f"  {cluster.folder.name}, the {'owner' if cluster is world.owner else 'mirror'}: {what}", flush=True)


def take_down(world: World, cluster: Dev, nodes: list[Any]) -> None:
    tell(world, cluster, f"killing {', '.join(names(nodes))}")
    crash([node["pid"] for node in nodes])


def kill(world: World) -> None:
    """Any nodes of both clusters, so also majorities of controllers and of replicas."""
    victims = {cluster: world.random.sample(mortal(world, cluster), world.random.randint(1, 3)) for cluster in world.clusters}
    for cluster, nodes in victims.items():
        take_down(world, cluster, nodes)
    time.sleep(world.random.uniform(*OUTAGE_SECONDS))
    for cluster, nodes in victims.items():
        cluster.dev("start", *names(nodes))


def freeze(world: World) -> None:
    cluster = world.random.choice(world.clusters)
    nodes = names(world.random.sample(cluster.nodes(), world.random.randint(1, 3)))
    tell(world, cluster, f"freezing {', '.join(nodes)}")
    cluster.dev("pause", *nodes)
    time.sleep(world.random.uniform(*OUTAGE_SECONDS))
    cluster.dev("resume", *nodes)


def lose_disk(world: World) -> None:
    cluster = world.random.choice(world.clusters)
    node = world.random.choice(mortal(world, cluster))
    [name], cluster_id = names([node]), json.loads((cluster.data / "dev.json").read_text())["cluster_id"]
    take_down(world, cluster, [node])
    cluster.wait("health reports the node", lambda: cluster.attempt("cluster health").returncode == 3)
    shutil.rmtree(cluster.data / name / "data")
    cluster.command(f"format {node['role']} --config {cluster.data / name}/node.toml --cluster-id {cluster_id}")
    cluster.dev("start", name)


def lose_dc(world: World) -> None:
    """The applications and the link have to work without it."""
    cluster = world.random.choice(world.clusters)
    dc = world.random.choice(mortal(world, cluster))["dc"]
    take_down(world, cluster, [node for node in cluster.nodes() if node["dc"] == dc])
    time.sleep(world.random.uniform(*OUTAGE_SECONDS))
    world.await_progress()
    world.await_cut()
    cluster.dev(f"start --dc {dc}")


def kill_applications(world: World) -> None:
    world.kill_applications()
    world.start_applications()


def switchover(world: World) -> None:
    """The applications have to follow by themselves."""
    world.mirror.command(f"link switchover {LINK} --yes")
    world.owner, world.mirror = world.mirror, world.owner


def failover(world: World) -> None:
    """The owner's region is lost with its applications. When it is back, it has to set aside every acknowledged record that is gone."""
    old, new = world.owner, world.mirror
    nodes, frozen = mortal(world, old), f"--dc {world.spared[1]}" if old is world.spared[0] else None
    # On one machine the mirror would hardly ever be behind.
    behind = names(world.random.sample(new.nodes("broker"), world.random.randint(1, 3)))
    new.dev("pause", *behind)
    time.sleep(world.random.uniform(0, 2))
    take_down(world, old, nodes)
    if frozen:
        old.dev(f"pause {frozen}")
    world.kill_applications()
    new.dev("resume", *behind)
    report = new.view(f"link failover {LINK} --yes")
    world.owner, world.mirror = new, old
    expect(f"whether the failover is atomic: {report}", report["atomic"], True)

    events, rows, kept = world.events.events(), world.rows.events(), Contents(new)
    lost = excuse(events, rows, kept, report["began_ms"] - 1_000 * report["rpo_seconds"] - RPO_SLACK_MS)
    tell(world, new, f"{len(lost)} records are lost; it reports at least {report['lost_records']}, and an RPO of {report['rpo_seconds']} s")
    world.judge(events, rows, kept)
    expect(
        "logs that end earlier than reported",
        [it for it in report["partitions"] if kept.ends[KEYS[it["topic"], it["partition"]]] < it["end"]],
        [],
    )
    # Of a transaction whose records had arrived, only the marker is set aside. The records stay in the log, as aborted ones.
    stored = read_committed(new.client | {"isolation.level": "read_uncommitted"}, [TRANSFERS, COPIES], new.patience)
    aborted = lost & set(map(number_in, stored))
    expect("whether the report counts aborted transactions", bool(aborted) <= bool(report["aborted_transactions"]), True)
    world.events.replace(events)
    world.rows.replace(rows)
    world.start_applications()

    if frozen:
        old.dev(f"resume {frozen}")
    old.dev("start", *names(nodes))
    set_aside = old.resync()["rewound_records"]
    tell(world, old, f"{set_aside} records and markers are set aside, and {len(aborted)} lost records are aborted in the log")
    world.await_cut()
    check_set_aside(old, lost - aborted)


def check_set_aside(cluster: Dev, lost: set[int]) -> None:
    def missing() -> set[int]:
        folders = [folder for folder in cluster.data.glob("broker-*/data/strays/acknowledged") if any(folder.iterdir())]
        return lost - {int(word) for folder in folders for word in re.findall(r"\d+", cluster.command(f"log dump --records {folder}"))}

    def is_dismissed() -> bool:
        cluster.attempt("dc dismiss --yes")
        return cluster.attempt("cluster health").returncode == 0

    cluster.wait(lambda: f"the lost records {sorted(missing())[:5]} are set aside", lambda: not missing())
    if lost:
        cluster.wait("health reports them", lambda: "acknowledged records aside" in cluster.attempt("cluster health").stdout)
    cluster.wait(lambda: f"health after `dc dismiss`: {cluster.attempt('cluster health').stdout}", is_dismissed, 1)


def rpo(mirror: Dev) -> Any:
    return mirror.link().get("rpo_seconds")


def restore(world: World) -> None:
    """Restores each backup into a new cluster, while the applications go on."""
    for source in world.clusters:
        # A pinned cut has all that was acknowledged before the command, or at a mirror before its link's last cut. The time in the plan
        # is that of the cut's end, and is no such bound.
        pin, now_ms = f"pin-{time.time_ns()}", 1_000 * time.time()
        link_ms = now_ms - 1_000 * source.wait("an RPO", partial(rpo, source)) - RPO_SLACK_MS if source is world.mirror else None
        source.command(f"backup pin {pin}")
        source.command(f"backup expire --keep 30s {world.store(source).options} --execute --yes")
        with world.cluster("restored", "--controllers=1", "--brokers=1") as new:
            new.configure("store.far", world.store(source).keys)
            plan = new.view(f"backup restore --store far --pin {pin}")
            tell(world, source, f"restoring cut {plan['cut']['number']}")
            expect("whether the plan is whole and exact", (plan["whole"], plan["exact"]), (True, True))
            new.command(f"backup restore --store far --pin {pin} --execute --yes")
            new.log_in("app", world.password)
            events, rows, kept = world.events.events(), world.rows.events(), Contents(new)
        excuse(events, rows, kept, link_ms or now_ms)
        world.judge(events, rows, kept)
        source.command(f"backup unpin {pin} {world.store(source).options}")


FAULTS = {it.__name__.replace("_", "-"): it for it in (kill, freeze, lose_disk, lose_dc, kill_applications, switchover, failover, restore)}
