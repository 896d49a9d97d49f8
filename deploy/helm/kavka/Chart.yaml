apiVersion: v2
name: kavka
description: An Apache Kafka cluster without the JVM
type: application
version: 0.4.0
# A node's id is the label apps.kubernetes.io/pod-index, and ordinals.start keeps the sets apart.
kubeVersion: ">=1.28.0-0"
keywords: [kafka, kraft]
