"""Ways in which tiered storage can lose records or hurt a broker. The simulation adds the crashes."""

import contextlib
import os
from concurrent.futures import ThreadPoolExecutor

import tiering
import wire
from asking import ask_any, produce, reassign, set_configs
from cluster import wait_for
from nodes import Tiered
from results import expect
from tiering import (
    EARLIEST,
    EARLIEST_LOCAL,
    LATEST_TIERED,
    TOPIC_RESOURCE,
    check_all_records,
    fetch,
    offset_of,
    write,
)

REPLICA_NOT_AVAILABLE = 9
METADATA = "__remote_log_metadata"


def missing_catalog_or_store_makes_no_consumer_skip() -> None:
    with Tiered(2, {"rlmm.config.remote.log.metadata.topic.replication.factor": 1}) as cluster:
        cluster.fill("t", 100)
        for index in range(3):
            reassign(cluster, METADATA, [2], index)
        cluster.wait_for_partitions(METADATA, "to move", lambda it: it["replicaNodes"] == [2])
        objects = tiering.objects_in(cluster.bucket)
        cluster.stop(1, 2)
        cluster.start(1)
        write(cluster, "t", 100)
        expect(fetch(cluster[1], "t", 0)["errorCode"], REPLICA_NOT_AVAILABLE, "without the catalog")
        assert fetch(cluster[1], "t", 100)["records"]
        expect(tiering.objects_in(cluster.bucket), objects, "the objects")
        with cluster.dead_store():
            cluster.start(2)
            offset_of(cluster, "t", LATEST_TIERED)
            wait_for("a failed read", lambda: fetch(cluster[1], "t", 0)["errorCode"] == REPLICA_NOT_AVAILABLE)
            assert tiering.list_offset(cluster[1], "t", 0)["errorCode"], (
                "a search must not pass the bucket over"
            )
        check_all_records(cluster, "t", range(200))


def empty_mount_point_is_not_taken_for_the_store() -> None:
    with Tiered() as cluster:
        cluster.fill("t", 100)
        cluster.fill("deleted", 100)
        cluster.stop()
        with cluster.dead_store():
            cluster.bucket.mkdir()
            cluster.start()
            write(cluster, "t", 100)
            ask_any([cluster[1]], "DeleteTopics", 5, topicNames=["deleted"], timeoutMs=20_000)
            wait_for("refused copies", lambda: cluster.metric("remotecopyerrors") > 3)
            # This fails unless the directory is still empty.
            cluster.bucket.rmdir()
        tiering.wait_until_remote_only(cluster, "t", 180)
        check_all_records(cluster, "t", range(200))
        wait_for("the deleted topic's objects to go", lambda: not any(cluster.bucket.glob("deleted-*")))


def elections_and_failed_copies_do_not_count_records_twice() -> None:
    with Tiered(3) as cluster:
        # The records take 90 % of the retention, and most of them are in both tiers.
        turns = 100 if os.environ.get("KAVKA_LONG") else 10
        size = (200 + 5 * turns) * len(wire.batch([tiering.value_at(0).decode()] * 5)) // 5
        limits = {"retention.bytes": size * 10 // 9, "local.retention.bytes": size * 2 // 3}
        cluster.create_topic("t", replicas=[[1, 2, 3]], configs={**tiering.TIERED, **limits})
        write(cluster, "t", 200)
        for turn in range(turns):
            with cluster.dead_store() if turn % 2 else contextlib.nullcontext():
                cluster.elect("t", turn % 3 + 1, [(turn + step) % 3 + 1 for step in (1, 2)])
                write(cluster, "t", 5)
        wait_for("the copies", lambda: offset_of(cluster, "t", LATEST_TIERED) >= 180 + 5 * turns)
        tiering.wait_until_remote_only(cluster, "t", 30)
        check_all_records(cluster, "t", range(200 + 5 * turns))


def dead_store_does_not_fill_the_disk() -> None:
    with Tiered() as cluster:
        cluster.fill("t", 100, retention_bytes=40_000)
        with cluster.dead_store():
            write(cluster, "t", 50)
            wait_for("the lag", lambda: cluster.metric("remotecopylagsegments") >= 2)
            expect(offset_of(cluster, "t", EARLIEST), 0, "the start within the whole retention")
            assert offset_of(cluster, "t", EARLIEST_LOCAL) <= 100
            write(cluster, "t", 450)
            folder = cluster[1].data / "t-0"
            wait_for("retention", lambda: sum(it.stat().st_size for it in folder.glob("*.log")) < 45_000)
        tiering.wait_until_remote_only(cluster, "t", 580)
        start = offset_of(cluster, "t", EARLIEST)
        assert 400 <= start <= 425, start
        check_all_records(cluster, "t", range(start, 600))
        wait_for("the expiry", lambda: int(tiering.objects_in(cluster.bucket)[0].name[:20]) == start)


def damaged_segment_is_not_copied() -> None:
    with Tiered(2) as cluster:
        configs = {**tiering.TIERED, "remote.copy.lag.ms": 3_600_000, "local.retention.bytes": -2}
        cluster.create_topic("t", replicas=[[1, 2]], configs=configs)
        write(cluster, "t", 100)
        with (cluster[1].data / "t-0" / f"{0:020}.log").open("r+b") as segment:
            segment.seek(2000)
            segment.write(b"!")
        set_configs(cluster[1], TOPIC_RESOURCE, "t", {"remote.copy.lag.ms": 0, "local.retention.bytes": 1})
        tiering.wait_until_remote_only(cluster, "t", 80)
        check_all_records(cluster, "t", range(100))


def dead_history_is_not_served() -> None:
    with Tiered(3, {"rlmm.config.remote.log.metadata.topic.min.isr": 1}) as cluster:
        cluster.fill("t", 50, [1, 2], unclean_leader_election_enable="true")
        cluster.stop(2)
        for _ in range(20):
            data = [{"name": "t", "partitionData": [{"index": 0, "records": wire.batch(["dead" * 50] * 5)}]}]
            ask_any([cluster[1]], "Produce", 9, acks=-1, timeoutMs=20_000, topicData=data)
        tiering.wait_until_remote_only(cluster, "t", 130)
        cluster.kill(1)
        cluster.start(2)
        wanted = [{"topic": "t", "partitions": [0]}]
        wait_for(
            "the unclean election",
            lambda: (
                cluster[2].ask("ElectLeaders", 2, electionType=1, topicPartitions=wanted)
                and cluster.leader("t") == 2
            ),
        )
        cluster.start(1)
        write(cluster, "t", 150)
        tiering.wait_until_remote_only(cluster, "t", 180)
        check_all_records(cluster, "t", range(200))
        cluster.wait_for_full_isr("t")
        cluster.elect("t", 1, [2])
        check_all_records(cluster, "t", range(200))


def new_follower_knows_the_producers_of_remote_records() -> None:
    with Tiered(2) as cluster:
        cluster.create_topic("t", replicas=[[1]], configs=tiering.TIERED)
        producer = ask_any([cluster[1]], "InitProducerId", 4, transactionalId=None)["producerId"]
        first = wire.batch([tiering.value_at(0).decode()], producer, 0, 0)
        produce(cluster, "t", first)
        write(cluster, "t", 100)
        tiering.wait_until_remote_only(cluster, "t", 80)
        reassign(cluster, "t", [1, 2])
        cluster.wait_for_partitions("t", "to get its follower", lambda it: len(it["isrNodes"]) == 2)
        cluster.kill(2)
        cluster.start(2)
        cluster.elect("t", 2, [])
        assert not (cluster[2].data / "t-0" / f"{0:020}.log").exists()
        produce(cluster, "t", first)
        check_all_records(cluster, "t", range(101))


def gaps_of_an_earlier_compaction_are_passed() -> None:
    with Tiered(1, {"log.cleaner.backoff.ms": 100}) as cluster:
        configs = {
            "cleanup.policy": "compact",
            "min.cleanable.dirty.ratio": 0,
            "internal.segment.bytes": 1024,
        }
        cluster.create_topic("t", configs={**configs, "retention.ms": -1})
        for offset in range(100):
            key = b"%d" % (offset if offset % 23 == 0 else -1)
            produce(cluster, "t", wire.batch([(key, tiering.value_at(offset))]))

        def first_from(offset: int) -> int:
            batches = tiering.batches_in(tiering.fetch_records(cluster, "t", offset)["records"])
            return next(offsets.start for offsets, _ in batches if offsets.stop > offset)

        wait_for("the compaction", lambda: first_from(70) == 92)
        set_configs(cluster[1], TOPIC_RESOURCE, "t", {"cleanup.policy": "delete"})
        set_configs(cluster[1], TOPIC_RESOURCE, "t", tiering.TIERED)
        write(cluster, "t", 50)
        tiering.wait_until_remote_only(cluster, "t", 100)
        expect([first_from(offset) for offset in range(93)], [-(-offset // 23) * 23 for offset in range(93)])


def many_cold_readers_stay_within_the_cache() -> None:
    limit, count = 16 << 20, 1000 if os.environ.get("KAVKA_LONG") else 100
    with Tiered(1, {"kavka.remote.cache.bytes": limit}) as cluster:
        batch = wire.batch(["x" * 500_000])
        cluster.create_topic("t", count, configs={**tiering.TIERED, "internal.segment.bytes": 1 << 20})
        for first in 3 * [*range(0, count, 100)]:
            partitions = [{"index": first + it, "records": batch} for it in range(100)]
            data = [{"name": "t", "partitionData": partitions}]
            ask_any([cluster[1]], "Produce", 9, acks=-1, timeoutMs=20_000, topicData=data)
        wait_for(
            "the copies", lambda: all(offset_of(cluster, "t", EARLIEST_LOCAL, it) for it in range(count))
        )

        def consume(first: int) -> None:
            waiting = {(first + step) % count for step in range(10)}
            with cluster[1].connect() as connection:
                while waiting:
                    wanted = [{"partition": it, "partitionMaxBytes": 1 << 20} for it in waiting]
                    topics = [{"topic": "t", "partitions": wanted}]
                    answer = connection.ask(
                        "Fetch", 12, maxWaitMs=500, minBytes=1, maxBytes=2 << 20, topics=topics
                    )
                    partitions = answer["responses"][0]["partitions"]
                    assert not any(it["errorCode"] for it in partitions)
                    assert sum(len(it["records"] or b"") for it in partitions) <= 2 << 20
                    waiting -= {it["partitionIndex"] for it in partitions if it["records"]}

        with ThreadPoolExecutor(count // 2) as pool:
            consumers, cached = [pool.submit(consume, first) for first in range(0, count, 2)], []

            def have_ended() -> bool:
                cached.append(cluster.metric("remotecache_bytes"))
                return all(it.done() for it in consumers)

            wait_for("the consumers", have_ended)
            for consumer in consumers:
                consumer.result()
        assert 0 < max(cached) <= limit, cached


def aborts_are_found_in_more_indexes_than_the_cache_holds() -> None:
    with Tiered(1, {"kavka.remote.cache.bytes": 16 << 20}) as cluster:
        configs = {**tiering.TIERED, "internal.segment.bytes": 1 << 19, "index.interval.bytes": 1}
        cluster.create_topic("t", configs=configs)
        ask_any([cluster[1]], "FindCoordinator", 3, key="long", keyType=1)

        def transact(name: str) -> None:
            """This aborts the open transaction of that name, and begins another."""
            begun = ask_any(
                [cluster[1]], "InitProducerId", 4, transactionalId=name, transactionTimeoutMs=600_000
            )
            batch = wire.batch([name], begun["producerId"], begun["producerEpoch"], 0, transactional=True)
            data = [{"name": "t", "partitionData": [{"index": 0, "records": batch}]}]
            ask_any(
                [cluster[1]], "Produce", 12, transactionalId=name, acks=-1, timeoutMs=20_000, topicData=data
            )

        transact("long")
        data = [{"name": "t", "partitionData": [{"index": 0, "records": wire.batch(["x"])}]}]
        request = wire.encode_request("Produce", 9, {"acks": 0, "topicData": data})
        with cluster[1].connect() as connection:
            for _ in range(28):
                transact("short")
                connection.socket.sendall((len(request).to_bytes(4) + request) * 7500)
                connection.ask("ApiVersions", 0)
        for name in ("short", "long"):
            ask_any([cluster[1]], "InitProducerId", 4, transactionalId=name, transactionTimeoutMs=600_000)
        tiering.wait_until_remote_only(cluster, "t", 200_000)
        found = tiering.fetch_records(cluster, "t", 0, isolation=1, max_bytes=1)
        expect([it["firstOffset"] for it in found["abortedTransactions"]], [0])


def stalled_download_does_not_delay_local_partitions() -> None:
    with Tiered(1, {"remote.fetch.max.wait.ms": 60_000}) as cluster:
        cluster.fill("cold", 50)
        cluster.create_topic("local")
        write(cluster, "local", 5)
        # Whoever opens a named pipe waits until it has a writer.
        stalled = tiering.objects_in(cluster.bucket, ".log")[0]
        stalled.unlink()
        os.mkfifo(stalled)
        topics = [{"topic": it, "partitions": [{"partitionMaxBytes": 1 << 20}]} for it in ("cold", "local")]
        answer = cluster[1].ask("Fetch", 12, maxWaitMs=60_000, minBytes=1, topics=topics)
        found = {it["topic"]: it["partitions"][0] for it in answer["responses"]}
        assert found["local"]["records"] and not found["cold"]["records"], found


TESTS = [
    missing_catalog_or_store_makes_no_consumer_skip,
    empty_mount_point_is_not_taken_for_the_store,
    elections_and_failed_copies_do_not_count_records_twice,
    dead_store_does_not_fill_the_disk,
    damaged_segment_is_not_copied,
    dead_history_is_not_served,
    new_follower_knows_the_producers_of_remote_records,
    gaps_of_an_earlier_compaction_are_passed,
    many_cold_readers_stay_within_the_cache,
    aborts_are_found_in_more_indexes_than_the_cache_holds,
    stalled_download_does_not_delay_local_partitions,
]
