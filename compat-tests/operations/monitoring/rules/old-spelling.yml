lowercaseOutputName: true
lowercaseOutputLabelNames: true
whitelistObjectNames: ["kafka.cluster:topic=orders,*", "kafka.server:type=ReplicaFetcherManager,*"]
blacklistObjectNames: ["*:name=Under*,*", "kafka.server:name=DeadThreadCount,*"]
rules:
  - pattern: 'Partition, name=AtMinIsr.*partition=0'
    attrNameSnakeCase: true
  - pattern: 'name=MaxLag, (\w+)=(\w+)><>Value'
    name: Largest-Lag
    labels: {$1: $2}
  - pattern: ".*"
