"""Debezium in Kafka Connect copies the changes of a table in PostgreSQL, and is killed meanwhile. Fails unless each change arrives exactly once
and in order."""

import json
import os
import pathlib
import pwd
import shutil
import subprocess

import processes
import workers
from testkit.cluster import free_ports

USER = "postgres"  # PostgreSQL refuses to run as root.
ROWS = 2_000
TOPIC = "shop.public.orders"


class Database:
    """PostgreSQL on a port of its own."""

    def __init__(self, place):
        self.place = place
        self.port = free_ports(10)
        self.programs = max(pathlib.Path("/usr/lib/postgresql").glob("*/bin"))
        self.folder = place.folder / "postgres"
        self.folder.mkdir()
        if os.getuid() == 0:
            place.folder.chmod(0o755)
            shutil.chown(self.folder, USER)
        data = self.folder / "data"
        subprocess.run(self.command("initdb", "-D", data, "-A", "trust", "-U", USER), stdout=subprocess.DEVNULL, check=True)
        options = ["-c", "wal_level=logical", "-c", "listen_addresses=127.0.0.1", "-k", self.folder]
        place.start("postgres", *self.command("postgres", "-D", data, "-p", self.port, *options))
        ready = self.command("pg_isready", "-q", "-h", "127.0.0.1", "-p", self.port)
        place.wait_until("PostgreSQL answers", lambda: subprocess.run(ready, check=False).returncode == 0)

    def command(self, program, *arguments):
        user = ["setpriv", f"--reuid={USER}", f"--regid={pwd.getpwnam(USER).pw_gid}", "--clear-groups"] if os.getuid() == 0 else []
        return [*user, str(self.programs / program), *map(str, arguments)]

    def run(self, statement):
        subprocess.run(self.command("psql", "-q", "-h", "127.0.0.1", "-p", self.port, "-U", USER, "-c", statement), cwd="/", check=True)

    def insert(self, begin, end):
        # One transaction for each row, as from an application.
        self.run(f"DO $$ BEGIN FOR i IN {begin}..{end - 1} LOOP INSERT INTO orders VALUES (i, 'new'); COMMIT; END LOOP; END $$")


def changes(brokers):
    """What happened to which row, in order."""
    events = [json.loads(record.value()) for record in processes.read_all(brokers, TOPIC) if record.value()]
    return [(event["op"], (event["after"] or event["before"])["id"]) for event in events]


def test(place, _):
    database = Database(place)
    database.run("CREATE TABLE orders (id int PRIMARY KEY, state text)")
    database.insert(0, ROWS)
    with place.seawall() as cluster:
        connect = workers.Workers(place, cluster.bootstrap, 2, plugins=place.jars / "plugins")
        config = {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "topic.prefix": "shop",
            "plugin.name": "pgoutput",
            "database.hostname": "127.0.0.1",
            "database.port": str(database.port),
            "database.user": USER,
            "database.password": "",
            "database.dbname": USER,
            "topic.creation.default.partitions": "1",
            "topic.creation.default.replication.factor": "-1",
            "key.converter": "org.apache.kafka.connect.json.JsonConverter",
            "value.converter": "org.apache.kafka.connect.json.JsonConverter",
            "value.converter.schemas.enable": "false",
        }
        connect.create("shop", config)

        def has(count):
            topics = cluster.admin.list_topics(timeout=processes.PATIENCE).topics
            return TOPIC in topics and len(changes(cluster.bootstrap)) >= count

        place.wait_until("the table is copied", lambda: has(ROWS))
        database.insert(ROWS, 2 * ROWS)
        place.wait_until("changes arrive", lambda: has(ROWS + 1))
        connect.kill(connect.port_of("shop"))
        database.run("UPDATE orders SET state = 'paid' WHERE id = 7")
        database.run("DELETE FROM orders WHERE id = 8")
        expected = [("r", row) for row in range(ROWS)] + [("c", row) for row in range(ROWS, 2 * ROWS)] + [("u", 7), ("d", 8)]
        place.wait_until("all changes arrive", lambda: has(len(expected)))
        found = changes(cluster.bootstrap)
    if found != expected:
        raise SystemExit(f"debezium: {len(found)} changes arrived, {len(set(found))} different ones of {len(expected)}")
    print(f"{len(found)} changes arrived once and in order, although a worker was killed")


processes.run(test, __doc__)
