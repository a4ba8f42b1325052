"""Workers of Kafka Connect in distributed mode."""

import json
import urllib.error
import urllib.request

from testkit.cluster import free_ports

SETTINGS = """bootstrap.servers={brokers}
listeners=http://127.0.0.1:{port}
group.id=connect
config.storage.topic=connect-configs
offset.storage.topic=connect-offsets
status.storage.topic=connect-status
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
exactly.once.source.support=enabled
offset.flush.interval.ms=1000
# Workers take over from a dead one at once instead of after five minutes.
scheduled.rebalance.max.delay.ms=0
session.timeout.ms=6000
heartbeat.interval.ms=1000
plugin.discovery=service_load
plugin.path={plugins}
"""


class Workers:
    def __init__(self, place, brokers, count, plugins=None):
        """`plugins` is the folder of connectors that do not come with Connect."""
        if not plugins:
            plugins = place.folder / "plugins"
            plugins.mkdir()
        self.place = place
        self.processes = {}  # by the port of their interface
        base = free_ports(10)
        for port in range(base, base + count):
            settings = place.file(f"worker-{port}.properties", SETTINGS.format(brokers=brokers, port=port, plugins=plugins))
            self.processes[port] = place.start(f"worker-{port}", *place.java("connect", "org.apache.kafka.connect.cli.ConnectDistributed", settings))

    def ask(self, path, body=None):
        """What the first worker answers that can."""
        data = None if body is None else json.dumps(body).encode()
        for port in self.processes:
            address = f"http://127.0.0.1:{port}/connectors/{path}"
            request = urllib.request.Request(address, data, {"Content-Type": "application/json"}, method="GET" if body is None else "PUT")
            try:
                with urllib.request.urlopen(request, timeout=30) as answer:
                    return json.load(answer)
            except (urllib.error.URLError, TimeoutError):
                continue
        return None

    def create(self, name, config):
        self.place.wait_until(f"the connector {name} is accepted", lambda: self.ask(f"{name}/config", config))

    def port_of(self, name):
        """Which worker runs the only task of a connector."""
        tasks = (self.ask(f"{name}/status") or {}).get("tasks")
        return int(tasks[0]["worker_id"].rpartition(":")[2]) if tasks else None

    def kill(self, port):
        self.place.stop(self.processes.pop(port))
