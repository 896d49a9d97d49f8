owns: [shipping-*, connect-shipping-*]
# Connect creates its own topics.
except: shipping-connect-*
topics:
  shipping-parcels:
    partitions: 2
users:
  shipping-app: {password-file: ../prod/user-shipping-app/password}
applications:
  shipping-app:
    manage: shipping-connect-*
    produce: shipping-*
    consume: shipping-*
    groups: [shipping-*, connect-shipping-*]
