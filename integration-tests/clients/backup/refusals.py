"""Each mistake in the setup gets an error that names its cause, and changes nothing."""

import argparse
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from clusters import NOW, RESTORE, Cluster, Site, has_namespaces, site
from records import Ledger, create
from testkit.checks import expect, refusal
from testkit.report import Figure
from testkit.stores import SECRET, Store

# A restore leaves 256 MiB free.
SMALL_DISK_MB = 280
LARGE_TOPIC_MB = 40
RECORD_BYTES = 100_000


class Careless(BaseHTTPRequestHandler):
    """An S3 server that accepts every write, whatever its condition."""

    def do_PUT(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.send_header("ETag", '"1"')
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def starts(place: Site, cluster: Cluster, store: Store) -> None:
    careless = ThreadingHTTPServer(("127.0.0.1", 0), Careless)
    threading.Thread(target=careless.serve_forever, daemon=True).start()
    place.cleanup.callback(careless.shutdown)
    (place.folder / "wrong").write_text("another-secret")
    unkeyed = Store({key: value for key, value in store.keys.items() if key != "key.file"})
    cluster.refuses("backup start --store far", 4, "store.far.url")
    for wrong, cause in [
        (store.but({"url": "s3://missing/shop"}), "bucket does not exist"),
        (store.but({"secret.key.file": str(place.folder / "wrong")}), "secret key is wrong"),
        (store.but({"access.key.id": "nobody"}), "does not know the access key"),
        (store.but(place.options.minio.user("reader", "refusals", ["GetObject"])), "access is denied"),
        (store.but({"endpoint": f"http://127.0.0.1:{careless.server_port}"}), "ignores conditional writes"),
        (Store({"url": f"file://{place.folder}/missing"}).but(place.key), f"{place.folder}/missing"),
        (store.but({"key.file": str(place.folder / "missing.key")}), "missing.key"),
        (unkeyed, "--plaintext"),
    ]:
        cluster.add_store(wrong)
        done = cluster.attempt("backup start --store far")
        said = refusal(done, done.returncode or 1, cause)
        expect("whether the error has a secret", SECRET in said or "another-secret" in said, False)
    expect("the backup after all refusals", cluster.status()["state"], "never-started")
    expect("objects after all refusals", place.options.minio.mc("ls", "--recursive", "s3/refusals"), "")
    cluster.await_sound(None)


def restores(place: Site, cluster: Cluster, store: Store) -> None:
    """The cluster is another one, and has a topic."""
    before = [cluster.command(line) for line in ("topic list", "acl list", "config list")]
    wrong_key = store.but(place.new_key("other.key"))
    for wrong, choice, code, cause in [
        (wrong_key, "--topic large", None, "not among the keys"),
        (store.but({"url": "s3://refusals/other"}), "--topic large", 4, "has no backup"),
        (store, "--topic large --at 2020-01-01T00:00:00Z", 4, "begins with cut"),
        (store, "--topic large --cut 999999", 4, "window"),
        (store, "--topic large --pin nothing", 4, "nothing"),
        (store, "--topic nothing", 4, "nothing"),
        (store, "--topic large --as mine", 6, "mine"),
        (store, "", 6, "mine"),
    ]:
        cluster.add_store(wrong)
        done = cluster.attempt(f"{RESTORE} {choice} {NOW}")
        refusal(done, code or done.returncode or 1, cause)
    expect("the cluster after all refusals", [cluster.command(line) for line in ("topic list", "acl list", "config list")], before)
    done = place.tools.attempt(f"backup verify {wrong_key.options}")
    expect("whether a wrong key counts as damage", done.returncode == 3 or "DAMAGED" in refusal(done, done.returncode or 1, "key"), False)


def without_network(place: Site, line: str, store: Store, seconds: float) -> tuple[subprocess.CompletedProcess[str], int]:
    """Runs a command where there is no network at all, and counts its attempts to reach one."""
    counters = place.folder / "snmp"
    script = f'"$@"; code=$?; cat /proc/net/snmp >{counters}; exit $code'
    ambient = {"AWS_ACCESS_KEY_ID": "ambient", "AWS_SECRET_ACCESS_KEY": "ambient"}
    command = ["unshare", "-rn", "sh", "-c", script, "sh", "timeout", str(seconds), place.tools.program, *line.split()]
    done = subprocess.run(command, env=place.tools.environment | ambient | store.variables, input="", text=True, capture_output=True, check=False)
    names, values = (row.split() for row in counters.read_text().splitlines()[:2])
    return done, int(values[names.index("OutNoRoutes")])


def no_credentials(place: Site, store: Store) -> None:
    """Neither a command nor a broker looks for credentials that it was not given."""
    expect("whether attempts are counted", without_network(place, f"backup list {store.options}", store, place.options.patience)[1] > 0, True)
    endpoint = {"endpoint": store.keys["endpoint"]}
    for keys in ({"url": "s3://refusals"}, {"url": "gs://refusals"}, {"url": "az://refusals", "account": "test"}):
        bare = Store(keys | endpoint)
        for line in (f"backup list {bare.options}", f"standalone --data-dir {place.folder / 'never'}"):
            done, attempts = without_network(place, line, bare, place.options.patience)
            refusal(done, 2, "is missing")
            expect(f"connections of `{line}`", attempts, 0)


def small_disk(place: Site, store: Store) -> None:
    node = place.small_node(store, SMALL_DISK_MB)
    node.refuses(f"{RESTORE} {NOW}", 6, "too little disk space")
    expect("topics and ACLs after the refusal", ("large" in node.command("topic list"), "ann" in node.command("acl list")), (False, False))


def run(options: argparse.Namespace) -> list[Figure]:
    with site(options, "refusals") as place:
        store, source = place.bucket("refusals"), place.cluster()
        starts(place, source, store)
        source.back_up(store)
        create(source, "large", "flush.policy=os")
        source.command("acl allow ann read --topic large")
        Ledger(source).write("large", LARGE_TOPIC_MB * 1_000_000 // RECORD_BYTES, RECORD_BYTES)
        source.pin("all")
        source.destroy()
        target = place.cluster("--brokers 1 --dcs 1")
        create(target, "mine")
        restores(place, target, store)
        if has_namespaces("a small disk, and a store without credentials"):
            no_credentials(place, store)
            small_disk(place, store)
        return []
