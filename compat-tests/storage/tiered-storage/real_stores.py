"""One node with a real S3 server, and with emulators of Azure and of GCS."""

import contextlib
import os
from collections.abc import Callable, Iterator, Mapping

import tiering
import wire
from asking import ask_any, produce, set_configs
from cluster import Cluster, Node, wait_for
from tiering import EARLIEST, EARLIEST_LOCAL, LATEST, check_all_records, offset_of
from tiering_stores import PART_BYTES, PREFIX, S3, Azure, Gcs, Store, gcs_properties, jvm_trusting

TOPIC = "orders"
TOPIC_RESOURCE, BROKER_RESOURCE = 2, 4


@contextlib.contextmanager
def one_node(properties: Mapping[str, object], environment: Mapping[str, str]) -> Iterator[Cluster]:
    node = Node(1, properties=dict(properties), environment=dict(environment))
    with Cluster([node], properties=tiering.QUICK) as cluster:
        try:
            cluster.create_topic(TOPIC, configs=tiering.TIERED)
            yield cluster
        except BaseException:
            print(cluster.log_tail(), flush=True)
            raise


def restart(cluster: Cluster) -> None:
    cluster.stop()
    cluster.start()


def wait_until_tiered(cluster: Cluster) -> None:
    """The active segment stays on the disk, and it holds at most three of the batches of `write`."""
    tiering.wait_until_remote_only(cluster, TOPIC, offset_of(cluster, TOPIC, LATEST) - 15)


def tier_small_segments(cluster: Cluster) -> None:
    tiering.write(cluster, TOPIC, 50)
    wait_until_tiered(cluster)


def tier_a_large_segment_and_small_ones(cluster: Cluster) -> None:
    batch_records = 4000
    set_segment_bytes(cluster, 2 * PART_BYTES)
    for base in range(0, PART_BYTES // len(tiering.value_at(0)), batch_records):
        values = [(None, tiering.value_at(offset)) for offset in range(base, base + batch_records)]
        produce(cluster, TOPIC, wire.batch(values))
    set_segment_bytes(cluster, tiering.TIERED["internal.segment.bytes"])
    tier_small_segments(cluster)


def set_segment_bytes(cluster: Cluster, size: object) -> None:
    set_configs(cluster[1], TOPIC_RESOURCE, TOPIC, {"internal.segment.bytes": size})
    cluster.wait_for_metadata()


def check_upload_in_parts(store: S3 | Azure) -> None:
    parts = [store.parts_of(key) for key, size in store.objects().items() if size > PART_BYTES]
    assert parts == [2], f"the large objects have {parts} parts"


def segments_in(store: Store) -> list[int]:
    """The base offset of each object, in order."""
    keys = store.objects()
    assert all(key.startswith(f"{PREFIX}{TOPIC}-") for key in keys), keys
    return sorted(int(key.rpartition("/")[2][:20]) for key in keys)


def check_retention_empties(cluster: Cluster, store: Store) -> None:
    end = offset_of(cluster, TOPIC, LATEST)
    set_configs(cluster[1], TOPIC_RESOURCE, TOPIC, {"retention.ms": 1})
    wait_for("retention to reach the end", lambda: offset_of(cluster, TOPIC, EARLIEST) == end)
    wait_for("retention to empty the bucket", lambda: not store.objects())


def check_deletion_empties(cluster: Cluster, store: Store) -> None:
    assert store.objects()
    ask_any(cluster.brokers, "DeleteTopics", 5, topicNames=[TOPIC], timeoutMs=10_000)
    wait_for("the topic's deletion to empty the bucket", lambda: not store.objects())


def check_no_secret_shows(cluster: Cluster, *secrets: str) -> None:
    resources = [{"resourceType": BROKER_RESOURCE, "resourceName": "1", "configurationKeys": None}]
    answer = ask_any(cluster.brokers, "DescribeConfigs", 4, resources=resources, includeSynonyms=True)
    assert answer["results"][0]["configs"]
    for secret in secrets:
        assert secret not in repr(answer), "DescribeConfigs shows a secret"
        assert secret not in cluster[1].log(), "the log shows a secret"


def check_life_cycle(cluster: Cluster, store: Store) -> None:
    """Starts from a topic that is tiered already."""
    restart(cluster)
    check_all_records(cluster, TOPIC, range(offset_of(cluster, TOPIC, LATEST)))
    bases = segments_in(store)
    assert bases == sorted([*set(bases)] * 3), f"each segment must have three objects: {store.objects()}"
    check_retention_empties(cluster, store)
    set_configs(cluster[1], TOPIC_RESOURCE, TOPIC, {"retention.ms": -1})
    cluster.wait_for_metadata()
    tier_small_segments(cluster)
    check_deletion_empties(cluster, store)
    check_no_secret_shows(cluster, store.secret)


def check_failed_copies_cost_nothing(cluster: Cluster, reason: str) -> None:
    """Writes while the store fails, and waits until the log has given the reason."""
    node, end = cluster[1], offset_of(cluster, TOPIC, LATEST)
    logged = len(node.log())
    tiering.write(cluster, TOPIC, 50)
    wait_for(f"the log to say {reason}", lambda: reason in node.log()[logged:])
    assert offset_of(cluster, TOPIC, EARLIEST_LOCAL) <= end, "records left the disk without a copy"


def check_uploads_and_life_cycle(store: S3 | Azure) -> None:
    with store, one_node(store.properties, store.environment) as cluster:
        tier_a_large_segment_and_small_ones(cluster)
        check_upload_in_parts(store)
        check_life_cycle(cluster, store)


def s3_with_the_keys_of_the_plug_in() -> None:
    check_uploads_and_life_cycle(S3())


def s3_in_one_line_outlasts_a_wrong_secret_and_a_stopped_server() -> None:
    wrong_secret = "not-the-secret-of-the-store"
    with S3() as store:
        environment = store.url_environment | {"AWS_SECRET_ACCESS_KEY": wrong_secret}
        with one_node(store.url_properties, environment) as cluster:
            check_failed_copies_cost_nothing(cluster, "SignatureDoesNotMatch")
            assert not store.objects()
            check_no_secret_shows(cluster, wrong_secret)
            cluster[1].environment = store.url_environment
            restart(cluster)
            wait_until_tiered(cluster)

            store.stop()
            check_failed_copies_cost_nothing(cluster, "Connection refused")
            answer = tiering.fetch(cluster[1], TOPIC, 0)
            assert not answer["records"] and answer["errorCode"] != tiering.OFFSET_OUT_OF_RANGE, answer
            store.start()
            wait_until_tiered(cluster)
            check_all_records(cluster, TOPIC, range(100))
            assert segments_in(store)[0] == 0
            check_deletion_empties(cluster, store)
            check_no_secret_shows(cluster, store.secret)


def s3_with_tls_is_trusted_through_the_jvm_or_a_file() -> None:
    with S3(has_tls=True) as store, one_node(store.properties, store.environment) as cluster:
        check_failed_copies_cost_nothing(cluster, "not in the trust store")
        cluster[1].environment = store.environment | {"JAVA_TOOL_OPTIONS": jvm_trusting(store.certificate)}
        restart(cluster)
        wait_until_tiered(cluster)
        cluster[1].environment = store.environment | {"SSL_CERT_FILE": str(store.certificate)}
        restart(cluster)
        check_all_records(cluster, TOPIC, range(50))
        check_deletion_empties(cluster, store)


def azure_on_azurite() -> None:
    check_uploads_and_life_cycle(Azure())


def gcs_reads_and_deletes_on_its_emulator() -> None:
    """The emulator takes no upload from kavka, so the node tiers to a directory, whose files are copied."""
    for check_emptying in (check_retention_empties, check_deletion_empties):
        with Gcs() as store:
            folder = store.directory / "tiered-first"
            folder.mkdir()
            in_folder = {"kavka.remote.storage.url": folder, "rsm.config.key.prefix": PREFIX}
            with one_node(in_folder, store.environment) as cluster:
                tier_a_large_segment_and_small_ones(cluster)
                cluster.stop()
                for path in tiering.objects_in(folder):
                    store.put(str(path.relative_to(folder)), path.read_bytes())
                cluster[1].properties = store.properties
                cluster.start()
                check_all_records(cluster, TOPIC, range(offset_of(cluster, TOPIC, LATEST)))
                check_emptying(cluster, store)
                check_no_secret_shows(cluster, store.secret)


def gcs_uploads_to_an_s3_server() -> None:
    """The XML API of GCS has the uploads of S3, so SeaweedFS stands in for what the emulator lacks."""
    with S3(checks_signatures=False) as store:
        with one_node(gcs_properties(store.endpoint), store.environment) as cluster:
            tier_a_large_segment_and_small_ones(cluster)
            check_upload_in_parts(store)
            check_life_cycle(cluster, store)


TESTS: list[Callable[[], None]] = [
    s3_with_the_keys_of_the_plug_in,
    s3_in_one_line_outlasts_a_wrong_secret_and_a_stopped_server,
    s3_with_tls_is_trusted_through_the_jvm_or_a_file,
]
if os.environ.get("KAVKA_LONG"):
    TESTS += [azure_on_azurite, gcs_reads_and_deletes_on_its_emulator, gcs_uploads_to_an_s3_server]
