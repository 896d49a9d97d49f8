# Each rule shows one thing that the agent does.
excludeObjectNames: ["kafka.log:name=LogStartOffset,*"]
excludeObjectNameAttributes:
  "kafka.server:type=BrokerTopicMetrics,name=MessagesInPerSec": [MeanRate]
rules:
  - pattern: 'kafka.log<type=Log, name=(Log\w+Offset), topic=(orders), partition=(\d+)><>Value'
    name: fixed_$1
    type: GAUGE
    help: The $1 of a partition.
    valueFactor: 0.5
    labels:
      topic: $2
      where: "$2/$3 costs \\$5"
      empty: ""
  - pattern: 'type=BrokerTopicMetrics, name=(?<what>MessagesIn)PerSec, topic=orders><>Count'
    name: fixed_${what}
    type: COUNTER
  - pattern: 'name=BytesInPerSec, topic=orders><>Count'
    name: counter_with_total
    type: COUNTER
  - pattern: 'name=BytesOutPerSec, topic=orders><>Count'
    name: gauge_with_total
    type: GAUGE
  - pattern: 'name=TotalProduceRequestsPerSec, topic=orders><>Count'
    name: untyped_with_total
  - pattern: 'name=TotalTimeMs, request=Produce><>Count'
    name: counter_with_count
    type: COUNTER
  - pattern: 'name=LocalTimeMs, request=Produce><>(\d+)thPercentile'
    name: 9 local..time__ms:ok
    type: UNTYPED
    labels: {quantile: "0.$1"}
  - pattern: 'name=MessagesInPerSec><>(\w+_rate)'
    name: snake_$1
    attrNameSnakeCase: true
  - pattern: 'raft-metrics><>current-state: (\w+)'
    name: fixed_state_info
    type: GAUGE
    value: 1
    labels: {state: $1}
  - pattern: 'raft-metrics><>(current-leader|number-of-voters): (.+)'
    name: fixed_$1
    value: $2
    labels: {as_text: $2}
  - pattern: 'name=(ActiveBrokerCount)><>Value: (.+)'
    name: fixed_$1
    labels: {as_text: $2}
  - pattern: 'name=(FencedBrokerCount)><>Value: (.+)'
    name: fixed_$1
    cache: true
    labels: {as_text: $2}
  - pattern: 'KafkaServer, name=ClusterId><>Value: (.+)'
    name: fixed_cluster
    value: 1
    labels: {id: $1}
  - pattern: 'type=ReplicaManager, name=(?!Under)(\w*(?<=Isr)PartitionCount)><>Value'
    name: look_around_$1
  - pattern: 'type=Partition, name=ReplicasCount, topic=orders, partition=\d+><>Value'
    name: fixed_twice
    type: GAUGE
  - pattern: 'name=Size, topic=orders, partition=0><>Value'
    name: two_types
    type: GAUGE
    labels: {of: first}
  - pattern: 'name=Size, topic=orders, partition=1><>Value'
    name: two_types
    type: COUNTER
    labels: {of: second}
