"""Runs a case of share_test.py with confluent-kafka: BOOTSTRAP QUEUE CASE DELIVERIES."""

import sys

from confluent_kafka import AcknowledgeType, ShareConsumer


def verdict(value: str, count: int) -> AcknowledgeType:
    if value == "poison" or (value == "release" and count == 1):
        return AcknowledgeType.RELEASE
    return AcknowledgeType.REJECT if value == "reject" else AcknowledgeType.ACCEPT


def main() -> None:
    bootstrap, queue, case, deliveries = sys.argv[1:]
    mode = "implicit" if case == "implicit" else "explicit"
    config = {"bootstrap.servers": bootstrap, "group.id": queue, "share.acknowledgement.mode": mode}
    left = int(deliveries)
    with ShareConsumer(config) as consumer:
        consumer.subscribe([queue])
        while left > 0:
            messages = consumer.poll(1)
            for message in messages:
                assert not message.error(), message.error()
                value, count = message.value().decode(), message.delivery_count()
                print(f"{value}#{count}")
                if mode == "explicit":
                    consumer.acknowledge(message, verdict(value, count))
            if len(messages):
                outcomes = consumer.commit_sync()
                assert list(outcomes.values()) == [None], outcomes
            left -= len(messages)


if __name__ == "__main__":
    main()
