"""Kafka Connect with two workers copies the lines of a file to a topic and from there to another file, while a worker and a broker are
killed. Fails unless the topic has each line exactly once and in order, and the second file has each at least once."""

import re
import threading
import time

import processes
import workers
from confluent_kafka.admin import NewTopic
from testkit.seawall import crash

TOPIC = "lines"
INTERVAL = 0.002  # between two lines


class Writer(threading.Thread):
    """Appends numbered lines to a file."""

    def __init__(self, path):
        super().__init__(daemon=True)
        self.path = path
        self.count = 0
        self.is_over = threading.Event()

    def run(self):
        with open(self.path, "a", buffering=1) as file:
            while not self.is_over.wait(INTERVAL):
                file.write(f"<{self.count}>\n")
                self.count += 1

    def end(self):
        self.is_over.set()
        self.join()


def lines(path):
    """The numbers of all lines in a file. The sink's buffer may end within a line when it is killed, so ends of lines don't count."""
    return list(map(int, re.findall(r"<(\d+)>", path.read_text()))) if path.exists() else []


def test(place, _):
    source, sink = place.folder / "source.txt", place.folder / "sink.txt"
    writer = Writer(source)
    writer.start()
    with place.seawall() as cluster:
        processes.create_topics(cluster.admin, NewTopic(TOPIC, 1))
        connect = workers.Workers(place, cluster.bootstrap, 2)
        connect.create("source", {"connector.class": "FileStreamSource", "file": str(source), "topic": TOPIC})
        connect.create("sink", {"connector.class": "FileStreamSink", "file": str(sink), "topics": TOPIC})

        def goes_on(what):
            begin, wanted = time.monotonic(), writer.count
            place.wait_until(f"lines arrive {what}", lambda: wanted in lines(sink))
            print(f"lines arrive {what}, after {time.monotonic() - begin:.1f} s")

        goes_on("at first")
        place.wait_until("both workers have a task", lambda: len({connect.port_of("source"), connect.port_of("sink")} - {None}) == 2)
        connect.kill(connect.port_of("source"))
        goes_on("after the death of the source's worker")
        crash([cluster.pid(cluster.leaders(TOPIC)[0])])
        goes_on("after the death of the topic's leader")
        writer.end()
        place.wait_until("all lines arrive", lambda: set(range(writer.count)) <= set(lines(sink)))
        stored = [int(record.value().strip(b"<>")) for record in processes.read_all(cluster.bootstrap, TOPIC)]
    if stored != list(range(writer.count)):
        raise SystemExit(f"connect: the topic has {len(stored)} lines, {len(set(stored))} different ones of {writer.count}")
    print(f"{writer.count} lines, each once and in order in the topic; {len(lines(sink)) - writer.count} arrived again in the second file")


processes.run(test, __doc__)
