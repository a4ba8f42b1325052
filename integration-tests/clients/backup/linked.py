"""`seawall dev --layout 2regions --backup DIR`: each region's backup has the linked topic, also after a restart."""

import argparse

from clusters import NOW, RESTORE, Cluster, site
from records import Ledger, create, read, same
from testkit.report import Figure
from testkit.seawall import LINK
from testkit.stores import directory


def run(options: argparse.Namespace) -> list[Figure]:
    with site(options, "linked") as place:
        arguments = ["--layout=2regions", "--wan-rtt=10", f"--backup={place.folder}/stores"]
        with Cluster(options, place.folder / "regions", *arguments) as east:
            east.dev("stop")
            east.start(*arguments)
            create(east, "orders")
            records, west = Ledger(east).write("orders", 100), east.in_region("west")
            west.await_mirror(1)
            # Only an owner's backup is sure to have all that was acknowledged.
            east.pin("all")
            west.command(f"link switchover {LINK} --yes")
            west.command("backup pin all")
        new = place.cluster("--brokers 1 --dcs 1")
        for region in ("east", "west"):
            new.add_store(directory(place.folder / "stores" / region))
            new.command(f"{RESTORE} --pin all --topic orders --as {region} {NOW}")
            same(f"the backup of {region}", read(new, region), records)
    return []
