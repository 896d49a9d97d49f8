"""scenarios.py DIRECTORY [NAME]...: the first process of the sandbox, which runs the chart's scenarios."""

import sys

import operating
import runner
import securing
import stopping
import storing

SCENARIOS = (
    operating.three_nodes,
    operating.broker_sets,
    stopping.waiting_pods,
    storing.tiered_storage,
    securing.tls_and_scram,
    securing.tls_alone,
    securing.scram_alone,
)

if __name__ == "__main__":
    sys.exit(runner.main(SCENARIOS))
