# It owns all names, so any default, ACL or quota that no file has is drift.
owns: "*"
defaults:
  kavka.topic.min.replicas: 3
  kavka.topic.max.partitions: 50
  kavka.topic.max.retention.ms: 90d
  kavka.topic.name.pattern: (shop|billing|shipping)-.+
  kavka.protected.topics: shop-*,billing-*
  kavka.schema.check.values.full: shop-*,billing-*
acls:
quotas:
  - {default: user, consumer_byte_rate: 50MiB}
