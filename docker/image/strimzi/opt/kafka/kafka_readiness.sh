#!/bin/bash
# It passes once the node serves. The operator itself waits for the ISR and the quorum.
exec wget -q -Y off -O /dev/null http://127.0.0.1:8080/v1/ready/
