"""A word count of Kafka Streams with exactly_once_v2 while its instances and the node are killed: it tells of each word 1, 2, 3 ..., and the truth at the end.

    SEED, STREAMS_ROUNDS (4): an instance, the node, an instance whose directory goes too, the node, and so on
    GROUP_PROTOCOL=streams: a streams group with standbys, in which an instance is paused beyond its session instead of losing its directory
"""
import os
import pathlib
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import servers
from cluster import KINDS, uniform_cluster
from results import BROKERS, check, finish

HERE = pathlib.Path(__file__).resolve().parent
KIND = os.environ.get("COMPAT_AGAINST", "kavka")
SEED = int(os.environ.get("SEED", random.randrange(1 << 30)))
IS_STREAMS_GROUP = os.environ.get("GROUP_PROTOCOL") == "streams"
ROUNDS = int(os.environ.get("STREAMS_ROUNDS", 3 if IS_STREAMS_GROUP else 4))
PATIENCE_SECONDS = 90
WORDS = ["jackdaw", "rook", "crow", "raven", "magpie", "jay", "chough"]
INPUT, OUTPUT, APPLICATION = "lines", "counts", "count-words"
PROPERTIES = {
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 500,
    "group.streams.num.standby.replicas": 1,
    "group.streams.initial.rebalance.delay.ms": 500,
    "group.streams.min.heartbeat.interval.ms": 300,
    "group.streams.heartbeat.interval.ms": 300,
    "group.streams.min.session.timeout.ms": 4000,
    "group.streams.session.timeout.ms": 4000,
    "group.streams.topology.description.plugin.class": "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin",
    # Streams must run under sensible rules for topics. Apache Kafka ignores them.
    "kavka.topic.min.replicas": BROKERS,
    "kavka.topic.max.partitions": 30,
    "kavka.topic.max.retention.ms": 30 * 86_400_000,
    "kavka.topic.name.pattern": f"{INPUT}|{OUTPUT}|{APPLICATION}-.+",
}


class Feeder(threading.Thread):
    def __init__(self, bootstrap, rng):
        super().__init__(daemon=True)
        self.producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "message.timeout.ms": 300_000, "log_level": 0})
        self.rng, self.truth, self.ended = rng, dict.fromkeys(WORDS, 0), threading.Event()
        self.start()

    def run(self):
        while not self.ended.wait(0.02):
            words = self.rng.choices(WORDS, k=3)
            self.producer.produce(INPUT, value=" ".join(words), partition=self.rng.randrange(3))
            self.producer.poll(0)
            for word in words:
                self.truth[word] += 1

    def end(self):
        self.ended.set()
        self.join()
        if self.producer.flush(PATIENCE_SECONDS):
            raise AssertionError("lines that were not sent")


class Instance:
    def __init__(self, command, directory, log):
        self.command, self.directory, self.log = command, directory, log
        self.start()

    def start(self):
        self.process = subprocess.Popen([*map(str, self.command), APPLICATION, INPUT, OUTPUT, str(self.directory)], stdout=self.log, stderr=subprocess.STDOUT)

    def kill(self):
        self.process.kill()
        self.process.wait()


class Counts:
    """What is told of each word, in its order, read with read_committed as it is written."""

    def __init__(self, bootstrap):
        self.consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "counts", "isolation.level": "read_committed", "enable.auto.commit": False,
                                  "log_level": 0})
        self.consumer.assign([TopicPartition(OUTPUT, partition, 0) for partition in range(2)])
        self.told = {word: 0 for word in WORDS}

    def read(self):
        for message in self.consumer.consume(500, 0.1):
            if message.error() is None:
                word, count = message.key().decode(), int(message.value())
                if count != self.told[word] + 1:
                    raise AssertionError(f"{word}: {count} follows {self.told[word]}")
                self.told[word] = count

    def total(self):
        return sum(self.told.values())

    def until(self, what, condition):
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not condition():
            if time.monotonic() > deadline:
                raise AssertionError(f"gave up waiting for {what}: {self.told}")
            self.read()


def is_stable(cluster, processes):
    """Whether the streams group has so many processes, with standbys if it can. The description of its topology must have arrived."""
    for broker in cluster.live_brokers():
        group = broker.ask("StreamsGroupDescribe", 1, groupIds=[APPLICATION], includeTopologyDescription=True)["groups"][0]
        if group["groupState"] == "Stable":
            standbys = sum(len(tasks["partitions"]) for member in group["members"] for tasks in member["assignment"]["standbyTasks"])
            found = len({member["processId"] for member in group["members"]})
            return (found, standbys) == (processes, 3 * (processes - 1)) and (KIND != "kavka" or group["topologyDescription"] is not None)
    return False


def run(work, rng):
    libs = servers.maven_libs(f"streams-{servers.APACHE_VERSION}", "applications/kafka-streams")
    subprocess.run([*servers.QUICK_JAVAC, "-nowarn", "-cp", f"{libs}/*", "-d", work, HERE / "CountWords.java"], check=True)
    command = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", f"-Dlog4j2.configurationFile={servers.LOG4J_CONFIG}", "-Dcompat.log.level=error",
               "-cp", f"{work}:{libs}/*", "CountWords"]
    cluster = uniform_cluster(KINDS.get(KIND, KINDS["kavka"]), BROKERS, PROPERTIES, work)
    cluster.format()
    cluster.start()
    os.environ["BOOTSTRAP"] = cluster.bootstrap
    log, instances = open(work / "instances.log", "ab"), []
    try:
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
        for future in admin.create_topics([NewTopic(INPUT, 3, BROKERS), NewTopic(OUTPUT, 2, BROKERS)]).values():
            future.result(PATIENCE_SECONDS)
        instances += [Instance(command, work / f"state-{number}", log) for number in range(2)]
        feeder, counts = Feeder(cluster.bootstrap, rng), Counts(cluster.bootstrap)
        for number in range(ROUNDS):
            before = counts.total()
            counts.until("more counts", lambda: counts.total() > before + 200)
            if IS_STREAMS_GROUP:
                counts.until("two processes with standbys", lambda: is_stable(cluster, 2))
            time.sleep(rng.uniform(0, 0.5))
            if number % 2:
                print(f"round {number}: the node at {counts.total()} counts", flush=True)
                end = cluster.kill if KIND == "kavka" else cluster.stop
                end(rng.choice(cluster.brokers).id)
                cluster.start()
                continue
            instance = rng.choice(instances)
            if IS_STREAMS_GROUP and number % 4 == 2:
                print(f"round {number}: a pause at {counts.total()} counts", flush=True)
                instance.process.send_signal(signal.SIGSTOP)
                counts.until("the other instance to take over", lambda: is_stable(cluster, 1))
                instance.process.send_signal(signal.SIGCONT)
                counts.until("the paused instance to return", lambda: is_stable(cluster, 2))
                continue
            instance.kill()
            if number % 4 == 2:
                shutil.rmtree(instance.directory)
            print(f"round {number}: an instance at {counts.total()} counts", flush=True)
            instance.start()
        feeder.end()
        counts.until(f"the truth, {feeder.truth}", lambda: counts.told == feeder.truth)
        time.sleep(1)
        counts.read()
        again = Counts(cluster.bootstrap)
        again.until("the truth again", lambda: again.told == counts.told)
        print(f"{counts.total()} words", flush=True)
    except BaseException:
        log.flush()
        print((work / "instances.log").read_text(errors="replace")[-8000:], f"\n{cluster.log_tail(30)}", flush=True)
        raise
    finally:
        for instance in instances:
            instance.kill()
        cluster.kill()


def test():
    print(f"SEED={SEED} ROUNDS={ROUNDS}", flush=True)
    work = pathlib.Path(tempfile.mkdtemp(prefix="kavka-streams-"))
    try:
        run(work, random.Random(SEED))
    finally:
        if not os.environ.get("KAVKA_COMPAT_KEEP"):
            shutil.rmtree(work, ignore_errors=True)


if __name__ == "__main__":
    check("streams groups" if IS_STREAMS_GROUP else "kafka streams 4.4", "exactly once: instances and node killed", test)
    sys.exit(finish())
