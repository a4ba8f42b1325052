"""Switches over and back, without and with `--redirect`, under applications that know only the first owner.

None may end, and every acknowledged number has to be stored once, read once by each group, and copied once by its pipeline."""

import argparse
import time

from applications import GROUPS, ROLES, Application, all_clients, await_exact, await_progress
from regions import Regions, other, started
from testkit.checks import Failure, expect_once
from testkit.cluster import Cluster
from testkit.report import Figure
from testkit.seawall import LINK

PAUSE_GOAL = 5
# Progress right after a switch can be for some partitions only, or come from the old owner.
SETTLING_SECONDS = 6


def switch(options: argparse.Namespace, regions: Regions, applications: list[Application], to: str) -> dict[str, float]:
    """Returns the longest pause of each application."""
    regions[to].await_mirror(3 * len(applications))
    began = time.monotonic()
    took_ms = regions[to].view(f"link switchover {LINK} --yes")["took_ms"]
    time.sleep(SETTLING_SECONDS)
    await_progress(applications, options.patience)
    pauses = {f"{one.client} {role}": one.longest_pause(role, began) for one in applications for role in ROLES}
    print(f"switchover to {to} took {took_ms} ms:", ", ".join(f"{who} {pause:.1f}" for who, pause in pauses.items()), flush=True)
    return pauses


def check(options: argparse.Namespace, cluster: Cluster, application: Application) -> None:
    client = application.client
    application.stop_producing(options.patience)
    if application.errors["producer"]:
        raise Failure(f"the producer of {client} has given up a record: {application.errors['producer'][0]}")
    stored = await_exact(cluster, f"{client}.in", [client], options.patience)
    expect_once(f"{client}.in", stored, application.numbers["producer"])
    application.await_read(stored, options.patience)
    if application.ends:
        raise Failure(f"{client} has ended: {application.ends}")
    errors = {role: application.errors[role][:2] for role in ROLES if application.errors[role]}
    print(f"{client}: {len(stored)} numbers; errors after which it went on: {errors or 'none'}", flush=True)
    for role in GROUPS:
        expect_once(f"what the {role} of {client} has read", application.numbers[role], stored)


def run(options: argparse.Namespace) -> list[Figure]:
    pauses: list[dict[str, float]] = []
    with started(options) as regions, all_clients(options, regions, knows_both=False) as applications:
        for redirect in ["--no-redirect", "--redirect"]:
            regions["east"].command(f"link alter {LINK} {redirect}")
            print(redirect, flush=True)
            pauses += [switch(options, regions, applications, other(owner)) for owner in ["east", "west"]]
        for application in applications:
            check(options, regions["east"], application)
    return [Figure(f"longest pause of {who}, s", max(each[who] for each in pauses), PAUSE_GOAL) for who in pauses[0]]
