owns: [shipping-*, connect-shipping-*]
topics:
  shipping-parcels:
    partitions: 2
users:
  shipping-app: {password-file: ../prod/user-shipping-app/password}
applications:
  # Connect creates its own topics.
  shipping-app:
    manage: shipping-connect-*
    produce: shipping-*
    consume: shipping-*
    groups: [shipping-*, connect-shipping-*]
