"""Where a node puts its objects: the style of a bucket's address, and names that a client could misread."""

from collections.abc import Callable

import tiering
import wire
from asking import ask_any, produce
from cluster import Cluster, wait_for
from mocks import KEYS, S3_URL, Answer, Bucket, at, refusal, tiered_node
from real_stores import TOPIC, check_failed_copies_cost_nothing, one_node, restart, wait_until_tiered
from results import expect
from tiering_stores import BUCKET, PART_BYTES, PREFIX

HOST = "store.test"
PATH_STYLE = "rsm.config.storage.s3.path.style.access.enabled"


def variables_of(bucket: Bucket) -> dict[str, str]:
    return KEYS | at(bucket.url(HOST))


def check_all_in_our_bucket(bucket: Bucket, prefix: str = PREFIX) -> None:
    assert bucket.objects and all(name.startswith(f"{BUCKET}/{prefix}{TOPIC}-") for name in bucket.objects)


def path_style_comes_first() -> None:
    bucket = Bucket()
    with tiered_node(variables_of(bucket)):
        expect(bucket.hosts(), {HOST})


def store_that_refuses_the_path_style_is_written_and_read_after_a_restart() -> None:
    bucket = Bucket()
    bucket.path_style_refusal = refusal(403, "SecondLevelDomainForbidden")
    with tiered_node(variables_of(bucket)) as cluster:
        assert "SecondLevelDomainForbidden" not in cluster[1].log(), "a copy has failed"
        restart(cluster)
        tiering.check_all_records(cluster, TOPIC, range(50))
    check_all_in_our_bucket(bucket)
    assert not bucket.uploads


def setting_leaves_no_style_open() -> None:
    bucket = Bucket()
    bucket.path_style_refusal = refusal(403, "SecondLevelDomainForbidden")
    with one_node({**S3_URL, PATH_STYLE: "true"}, variables_of(bucket)) as cluster:
        check_failed_copies_cost_nothing(cluster, "SecondLevelDomainForbidden")
    expect(bucket.hosts(), {HOST})


def store_that_ignores_the_host_gets_nothing_in_the_host_style() -> None:
    """The prefix is the bucket's name, so even the wrong place is in our bucket, and only the key differs."""
    bucket, url = Bucket(), {"kavka.remote.storage.url": f"s3://{BUCKET}/{BUCKET}"}
    bucket.ignores_host, bucket.path_style_refusal = True, refusal(403, "AccessDenied")
    with one_node(url, variables_of(bucket)) as cluster:
        check_failed_copies_cost_nothing(cluster, "AccessDenied")
        assert f"{BUCKET}.{HOST}" in bucket.hosts() and not bucket.objects
        bucket.path_style_refusal = None
        wait_until_tiered(cluster)
    check_all_in_our_bucket(bucket, f"{BUCKET}/")


def host_style_is_not_tried_after_an_outage_or_a_refused_login_or_with_one_label() -> None:
    for host, status, code in [
        (HOST, 503, "ServiceUnavailable"),
        (HOST, 403, "ExpiredToken"),
        ("storage", 403, "SecondLevelDomainForbidden"),
    ]:
        bucket = Bucket()
        bucket.path_style_refusal = refusal(status, code)
        with one_node(S3_URL, KEYS | at(bucket.url(host))) as cluster:
            check_failed_copies_cost_nothing(cluster, code)
        expect(bucket.hosts(), {host})


def read_until(cluster: Cluster, what: str, condition: Callable[[], bool]) -> None:
    def is_met_after_a_read() -> bool:
        tiering.fetch(cluster[1], TOPIC, 0)
        return condition()

    wait_for(what, is_met_after_a_read)


def missing_object_is_not_looked_for_in_the_host_style() -> None:
    bucket = Bucket()
    with tiered_node(variables_of(bucket)) as cluster:
        cluster.stop()
        bucket.objects.clear()
        cluster.start()
        read_until(cluster, "a missing object", lambda: "lacks the object" in cluster[1].log())
    expect(bucket.hosts(), {HOST})


def host_that_answers_everything_is_not_chosen() -> None:
    bucket = Bucket()
    with tiered_node(variables_of(bucket)) as cluster:
        cluster.stop()
        bucket.path_style_refusal = refusal(403, "AccessDenied")
        bucket.host_style_refusal = Answer(200, b"Welcome")
        cluster.start()
        read_until(cluster, "a trial", lambda: f"{BUCKET}.{HOST}" in bucket.hosts())
        expect({request.method for request in list(bucket.requests) if request.host != HOST}, {"POST"})
        bucket.path_style_refusal = None
        tiering.check_all_records(cluster, TOPIC, range(50))


def not_found_of_a_gateway_counts_neither_as_lost_nor_as_deleted() -> None:
    bucket = Bucket()
    bucket.path_style_refusal = Answer(404, b"no such host")
    with tiered_node(variables_of(bucket)) as cluster:
        cluster.stop()
        bucket.host_style_refusal = refusal(403, "ExpiredToken")
        bucket.requests.clear()
        cluster.start()
        read_until(cluster, "a failed read", lambda: "no such host" in cluster[1].log())
        assert "lacks the object" not in cluster[1].log()
        ask_any(cluster.brokers, "DeleteTopics", 5, topicNames=[TOPIC], timeoutMs=10_000)
        wait_for("a deletion", lambda: sum(request.method == "DELETE" for request in bucket.requests) > 3)
        bucket.host_style_refusal = None
        wait_for("the bucket to be empty", lambda: not bucket.objects)


def topic_with_the_name_of_an_error_is_copied_once() -> None:
    """S3 repeats the key when it completes an upload in parts."""
    bucket, topic, batch = Bucket(), "payments.InternalError.SlowDown", wire.batch(["x" * (PART_BYTES // 20)])
    parts = {**S3_URL, "rsm.config.storage.s3.multipart.upload.part.size": PART_BYTES}
    with one_node(parts, variables_of(bucket)) as cluster:
        cluster.create_topic(topic, configs={**tiering.TIERED, "internal.segment.bytes": 22 * len(batch)})
        for _ in range(23):
            produce(cluster, topic, batch)
        tiering.wait_until_remote_only(cluster, topic, 22)
    begun = [request for request in bucket.requests if "uploads" in request.query]
    expect(len(begun), 1, "the number of uploads in parts")


TESTS = [
    path_style_comes_first,
    store_that_refuses_the_path_style_is_written_and_read_after_a_restart,
    setting_leaves_no_style_open,
    store_that_ignores_the_host_gets_nothing_in_the_host_style,
    host_style_is_not_tried_after_an_outage_or_a_refused_login_or_with_one_label,
    missing_object_is_not_looked_for_in_the_host_style,
    host_that_answers_everything_is_not_chosen,
    not_found_of_a_gateway_counts_neither_as_lost_nor_as_deleted,
    topic_with_the_name_of_an_error_is_copied_once,
]
