owns: billing-*
topics:
  billing-invoices:
    partitions: 3
    configs: {cleanup.policy: compact}
  billing-reports:
    partitions: 2
users:
  billing-app: {password-file: ../prod/user-billing-app/password}
applications:
  billing-app: {produce: billing-*, streams: [billing-invoicer, billing-reporter]}
