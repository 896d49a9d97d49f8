"""Uses the fixture of the manual, which fixtures_test.py puts into conftest.py."""

from confluent_kafka import Consumer, Producer


def test_record_survives_a_killed_node(kafka):
    settings = {"bootstrap.servers": kafka["bootstrap_servers"]}
    producer = Producer(settings)
    producer.produce("orders", b"first")
    assert producer.flush(60) == 0
    kafka["order"]("kill 2")

    consumer = Consumer(settings | {"group.id": "billing", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    assert consumer.poll(60).value() == b"first"
    consumer.close()
