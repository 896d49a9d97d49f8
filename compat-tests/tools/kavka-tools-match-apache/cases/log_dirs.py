"""log-dirs."""

from comparison import Comparison
from replica_cases import produce

import wire


def compare(it: Comparison) -> None:
    it.cluster.create_topic("ld-a", 20)
    it.cluster.create_topic("ld-orders", 9)
    it.cluster.create_topic("ld-single", replicas=[[2]])
    batch = wire.batch(["a", "b"])
    produce(it, "ld-single", 0, batch)
    for flags in [
        "@B --topic-list ld-single",
        "@B --topic-list ld-a,ld-orders",
        "@B --topic-list ld-orders,,ld-missing --broker-list 3,1,3",
        "@B --topic-list ld-missing --broker-list ''",
        "@ADMIN --topic-list ld-single --broker-list 2,",
    ]:
        it.same(f"log-dirs --describe {flags}")
    it.same(
        "log-dirs @B --describe --broker-list 1,9", code=1, in_stderr=": 9. Current existent brokers: 1,2,3"
    )
    for flags in ["@B", "--describe", "@B --describe --broker-list host:9092", "@ALICE --describe"]:
        it.same(f"log-dirs {flags}", code=1)

    log_dirs = it.json("log-dirs @B --describe --broker-list 2")["log_dirs"]
    data = it.cluster[2].data
    assert [(each["broker"], each["path"]) for each in log_dirs] == [(2, f"{data}"), (2, f"{data}-2")]
    assert all(each["error"] is None and each["total_bytes"] >= each["usable_bytes"] > 0 for each in log_dirs)
    replicas = [replica for each in log_dirs for replica in each["replicas"]]
    single = {
        "topic": "ld-single",
        "partition": 0,
        "size_bytes": len(batch),
        "offset_lag": 0,
        "is_future": False,
    }
    assert single in replicas and len(replicas) >= 30, replicas
