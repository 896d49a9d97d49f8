#!/bin/bash
# It asks the node nothing, so that no recovery is too long for it.
exec pgrep -x kavka
