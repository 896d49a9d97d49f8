#!/bin/bash
# Strimzi asks its agent for the state RUNNING. A broker opens its ports only in that state.
port=9091
if grep -qx process.roles=controller /opt/kafka/custom-config/server.config; then port=9090; fi
grep -qsE ":$(printf %04X $port) 0+:0000 0A" /proc/net/tcp /proc/net/tcp6
