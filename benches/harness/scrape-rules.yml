# Rules of the usual kind for the bench `scrape`: wide patterns, one with look-ahead, and none cached.
lowercaseOutputName: true
rules:
  - pattern: 'kafka\.(\w+)<type=(?!Acceptor)(.+), name=(.+)PerSec, (.+)=(.+)><>Count'
    name: kafka_$1_$2_$3_total
    type: COUNTER
    labels: {$4: $5}
  - pattern: 'kafka\.(\w+)<type=(.+), name=(.+), request=(.+)><>(\d+)thPercentile'
    name: kafka_$1_$2_$3
    labels: {request: $4, quantile: "0.$5"}
  - pattern: 'raft-metrics><>current-state: (\w+)'
    name: kafka_quorum_state
    value: 1
    labels: {state: $1}
  - pattern: 'kafka\.(\w+)<type=(.+), name=(.+), (.+)=(.+), (.+)=(.+)><>(?:Value|Count)'
    name: kafka_$1_$2_$3
    labels: {$4: $5, $6: $7}
  - pattern: 'kafka\.(\w+)<type=(.+), name=([^,]+)><>(?:Value|Count)'
    name: kafka_$1_$2_$3
  - pattern: 'kafka\.server<type=([\w-]+)><>([\w-]+):'
    name: kafka_server_$1_$2
