owns: shop-*
topics:
  shop-orders:
    partitions: 3
    configs:
      retention.ms: 30d
      segment.ms: 15s
      remote.storage.enable: true
      local.retention.ms: 1s
  shop-clicks:
    partitions: 2
    configs: {retention.ms: 7d}
  shop-cards:
    partitions: 1
users:
  shop-app: {password-file: ../prod/user-shop-app/password}
applications:
  shop-app: {produce: shop-*, consume: shop-*, groups: shop-*, transactional-ids: shop-*}
  billing-app: {consume: shop-orders, groups: []}
acls:
  - {deny: User:shop-app, topic: shop-cards, operations: read}
quotas:
  - {user: shop-app, producer_byte_rate: 5MiB}
