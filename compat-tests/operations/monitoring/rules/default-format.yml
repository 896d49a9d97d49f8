# Without rules, a name is made of the domain, the first key and the attribute.
includeObjectNames:
  - "kafka.log:type=Log,name=Size,topic=orders,*"
  - "kafka.server:type=ReplicaManager,name=LeaderCount"
  - "kafka.server:type=BrokerTopicMetrics,name=BytesInPerSec,topic=ord?rs"
  - "kafka.net*:type=RequestMetrics,name=TotalTimeMs,request=Produce"
  - "kafka.network:type=RequestMetrics,name=*PerSec,request=Produce,*"
  - "kafka.server:type=group-coordinator-metrics,protocol=classic"
  - "kafka.server:type=Produce"
