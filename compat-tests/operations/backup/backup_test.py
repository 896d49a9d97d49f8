"""Runs the scenarios of `kavka backup` and `kavka restore`."""

import os
import re

import clouds
import deleted_topic
import whole_clusters
from results import check, finish

SCENARIOS = {
    "a deleted topic under load": deleted_topic.undo,
    "a whole cluster through S3": whole_clusters.of_kavka,
    "a backup of 4.4": whole_clusters.of_apache,
}
if os.environ.get("KAVKA_LONG"):
    SCENARIOS |= {
        "a backup of 2.1": whole_clusters.of_oldest,
        "expiry on S3": clouds.on_s3,
        "expiry on Azure": clouds.on_azure,
        "expiry on GCS": clouds.on_gcs,
    }

if __name__ == "__main__":
    for name, scenario in SCENARIOS.items():
        if re.search(os.environ.get("BACKUP", ""), name):
            check("backup", name, scenario)
    finish()
