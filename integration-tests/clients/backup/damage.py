"""Each object of a backup is damaged in turn. `verify` has to name it, and a restore must never return wrong records silently."""

import argparse
import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from clusters import NOW, QUICK, RESTORE, Cluster, Site, site
from records import Ledger, Records, create, read, same
from testkit.checks import Failure, expect
from testkit.report import Figure
from testkit.stores import Store, directory

WAYS = ["flipped", "cut short", "emptied", "removed"]


@contextmanager
def damaged(file: Path, way: str) -> Iterator[None]:
    sound = file.read_bytes()
    middle = len(sound) // 2
    flipped = sound[:middle] + bytes([sound[middle] ^ 1]) + sound[middle + 1 :]
    if way == "removed":
        file.unlink()
    else:
        file.write_bytes({"flipped": flipped, "cut short": sound[:middle], "emptied": b""}[way])
    try:
        yield
    finally:
        file.write_bytes(sound)


def objects_in(store: Store) -> int:
    """How many objects there are, apart from the notes that an expiry leaves about its outcome."""
    return sum(path.is_file() and path.parent.name != "notes" for path in store.path.rglob("*"))


def each_object(place: Site, store: Store, records: Records) -> int:
    """Returns the number of damaged backups that were tried."""
    files = [file for file in sorted(store.path.glob("*-*/**/*")) if file.is_file()]
    expect("the kinds of objects", {"cuts", "packs", "indexes", "catalogs", "pins", "witnesses", "stand-ins"} - {file.relative_to(store.path).parts[1] for file in files}, set())
    newest = max(file for file in files if "cuts" in file.parts)
    count, untaken = 0, set[str]()
    for number, file in enumerate(files):
        # There are many cuts and stand-ins, and they are alike.
        for way in [WAYS[number % len(WAYS)]] if {"cuts", "stand-ins"} & set(file.parts) else WAYS:
            with damaged(file, way):
                found = place.tools.attempt(f"backup verify {store.options} --read-data --output json")
                dumped = place.tools.attempt(f"backup dump {store.options} --topic orders --pin all --format %p/%o\\n")
            what, count = f"{file.relative_to(store.path)} is {way}", count + 1
            if dumped.returncode == 0:
                expect(f"the dump when {what}", sorted(dumped.stdout.split()), sorted(f"{at[0]}/{at[1]}" for at in records))
            if "maps" in file.parts:
                is_told = way == "removed" or file.name in found.stdout
                expect(f"the exit codes and the warning when {what}", (found.returncode, dumped.returncode, is_told), (0, 0, True))
                continue
            # Nothing names a witness, a stand-in or the newest cut. An upload that no cut has taken is not needed, and nor is its stand-in.
            is_unnamed = way == "removed" and (file == newest or {"witnesses", "stand-ins"} & set(file.parts))
            may_be_untaken = {"packs", "indexes"} & set(file.parts) or file.name.split("_")[0] in untaken
            is_spare = dumped.returncode == 0 and found.returncode == 0 and may_be_untaken
            if is_spare:
                untaken.add(file.name)
            if not is_unnamed and not is_spare and (found.returncode == 0 or file.name not in found.stdout + found.stderr):
                raise Failure(f"{what}, and verify ends with {found.returncode}: {found.stdout}{found.stderr}")
            if "packs" in file.parts and dumped.returncode:
                ranges = [it["records"] for it in json.loads(found.stdout)["histories"][0]["damage"]]
                expect(f"whether verify names records when {what}", any(ranges), True)
    return count


def restore_around(place: Site, cluster: Cluster, store: Store, records: Records) -> int:
    """Returns how many records are left out."""
    pack = max(store.path.glob("*/packs/*/*/*"), key=lambda file: file.stat().st_size)
    restore = f"{RESTORE} --pin all --topic orders {NOW}"
    with damaged(pack, "flipped"):
        damage = place.tools.view(f"backup verify {store.options} --read-data", code=3)["histories"][0]["damage"]
        ranges = [it["records"] for it in damage if it["records"]]
        named = {(it["partition"], offset) for it in ranges for offset in range(it["first_offset"], it["end_offset"])}
        cluster.refuses(f"{restore} --as stuck", 3, pack.name)
        cluster.wait(lambda: f"health names the object: {cluster.findings()}", lambda: pack.name in json.dumps(cluster.findings()))
        cluster.command("backup restore --cancel --yes")
        cluster.refuses(f"{restore} --as holed --skip-damaged", 8, "LEFT OUT")
        same("what is restored around the damage", read(cluster, "holed"), {at: it for at, it in records.items() if at not in named})
        cluster.refuses(f"{restore} --as repaired", 3, pack.name)
    cluster.wait("the restore goes on once the object is back", lambda: cluster.status()["restore"]["state"] == "done")
    same("the restored topic", read(cluster, "repaired"), records)
    cluster.await_sound(None, "backup-stopped")
    return len(named)


def run(options: argparse.Namespace) -> list[Figure]:
    with site(options, "damage") as place:
        store, cluster = directory(place.folder / "store").but(place.key), place.cluster()
        create(cluster, "orders")
        ledger = Ledger(cluster)
        ledger.write("orders", 400, 1_000)
        cluster.back_up(store, f"{QUICK} backup.seal.bytes=50000")
        cluster.wait("all partitions are sealed", lambda: len(list(store.path.glob("*/indexes/*/*/*"))) >= 4)
        cluster.command("config set backup.seal.bytes=50000000")
        records = ledger.write("orders", 800, 1_000)
        cluster.pin("all")
        cluster.command("backup stop --yes")
        # Files that other programs leave are no damage.
        for folder in [folder for folder in store.path.rglob("*") if folder.is_dir()]:
            (folder / ".DS_Store").write_text("left by a file manager")
        place.verify(store)
        for stray in list(store.path.rglob(".DS_Store")):
            stray.unlink()
        for age, code in [("1h", 0), ("1ms", 3)]:
            place.tools.view(f"backup verify {store.options} --max-age {age}", code=code)
        tried = each_object(place, store, records)

        # If the cuts cannot be seen, nothing seems to be needed.
        cuts, files = next(store.path.glob("*/cuts")), objects_in(store)
        cuts.rename(place.folder / "cuts")
        place.tools.attempt(f"backup expire --keep 1ms {store.options} {NOW}")
        (place.folder / "cuts").rename(cuts)
        expect("objects after an expiry that saw no cuts", objects_in(store), files)
        return [Figure("damaged backups that were tried", tried), Figure("records left out", restore_around(place, cluster, store, records))]
