"""Nodes of Apache Kafka that `kavka check` must refuse."""

import contextlib

import fixtures
import manual
from asking import ask_any, set_configs
from cluster import APACHE, KAVKA, Cluster, Node, apache

# Apache Kafka loads a class before it stores its name, so this is one that exists.
JAVA_CLASS = "java.lang.String"


def hidden_authorizer() -> None:
    """The file hides the authorizer, as it does when Apache Kafka was started with --override."""
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    node = Node(1, APACHE, properties={"authorizer.class.name": authorizer, "super.users": "User:ANONYMOUS"})
    with Cluster([node]) as cluster:
        acl = {"resourceType": 2, "resourceName": "orders", "principal": "User:app", "host": "*"}
        ask_any([node], "CreateAcls", 3, creations=[acl | {"operation": 3, "permissionType": 3}])
        set_configs(
            node, fixtures.BROKER_RESOURCE, "1", {"listener.name.other.ssl.engine.factory.class": JAVA_CLASS}
        )
        cluster.wait_for_metadata()
        node.config_path.write_text(node.config_path.read_text().replace(authorizer, ""))
        findings = ["enforces 1 ACL", "factory.class is set dynamically", "file has: authorizer.class.name="]
        manual.Shell(cluster, node).expect_findings(1, findings)


def features_of_3_9() -> None:
    """Apache Kafka 3.9 allows configs, and a preview of consumer groups, that 4.4 does not."""
    node = Node(1, apache("3.9.1"), properties={"group.coordinator.rebalance.protocols": "classic,consumer"})
    with Cluster([node], static_quorum=True) as cluster:
        configs = {"segment.bytes": 100_001, "message.timestamp.difference.max.ms": 60_000}
        cluster.create_topic("orders", configs=configs)
        ask_any([node], "FindCoordinator", 3, key="preview")
        member = {"rebalanceTimeoutMs": 60_000, "subscribedTopicNames": ["orders"], "topicPartitions": []}
        ask_any([node], "ConsumerGroupHeartbeat", 0, groupId="preview", **member)
        set_configs(node, fixtures.BROKER_RESOURCE, "", {"log.segment.bytes": 100_001})
        cluster.wait_for_metadata()
        findings = [
            "no longer allow segment.bytes=100001 of orders",
            "ignores message.timestamp.difference.max.ms of orders",
            "ignore the dynamic config log.segment.bytes",
            "could not work: preview (consumer",
        ]
        manual.Shell(cluster, node).expect_findings(1, findings)


def old_metadata_version() -> None:
    """An operator who goes on regardless can still go back."""
    node = Node(1, stock := apache("3.9.1"))
    with Cluster([node], static_quorum=True, format_arguments=["-r", "3.3-IV0"]) as cluster:
        refusal = "metadata.version is below 3.3-IV3"
        manual.Shell(cluster, node).expect_findings(1, [refusal])
        with contextlib.suppress(RuntimeError):
            cluster.exchange(1, KAVKA)
        assert node.process and node.process.poll() and refusal in node.log(), node.log_tail()
        node.process = None
        cluster.exchange(1, stock)
