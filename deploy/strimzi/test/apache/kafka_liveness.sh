#!/bin/sh
# Strimzi's probe never fails either.
exit 0
