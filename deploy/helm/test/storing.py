"""A cluster that gets tiered storage, a service account and a further volume by an upgrade."""

from collections.abc import Iterator

from control_plane import ControlPlane
from namespace import OPENSHIFT_IDS
from operating import install
from sandbox import NODE_ADDRESS
from tools import wait_until

import tiering_stores

CONFIG = {
    "remote.log.manager.task.interval.ms": 500,
    "log.retention.check.interval.ms": 500,
    "log.initial.task.delay.ms": 500,
    "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
    # Neither the check nor the node accepts this number without the further volume.
    "config.providers": "folder",
    "config.providers.folder.class": "org.apache.kafka.common.config.provider.DirectoryConfigProvider",
    "num.partitions": "${folder:/mnt/settings:partitions}",
}
VOLUME = {"name": "settings", "secret": {"secretName": "settings"}}
# For a subPath, Kubernetes makes a folder in the volume of a Secret that is missing.
MOUNT = {"name": "settings", "mountPath": "/mnt/settings/partitions", "subPath": "partitions"}


def tiered_storage(kubernetes: ControlPlane) -> Iterator[str]:
    yield "install one node with OpenShift's ids"
    release, ledger = install(
        kubernetes, "tiered", controllers={"replicas": 1}, podSecurityContext=OPENSHIFT_IDS
    )
    # Pods do not reach the sandbox's loopback.
    tiering_stores.HOST = NODE_ADDRESS
    with tiering_stores.S3(kubernetes.directory) as store:
        url = f"s3://{tiering_stores.BUCKET}/kafka"
        tiered = {"url": url, "region": store.region, "endpoint": store.endpoint, "secretName": "bucket"}
        volumes = {"extraVolumes": [VOLUME], "extraVolumeMounts": [MOUNT]}

        yield "refuse Secrets that are missing"
        release.expect_refusal("for tieredStorage is missing", tieredStorage=tiered)
        release.expect_refusal("for settings is missing", **volumes)

        yield "upgrade to tiered storage, a new service account and a further volume"
        keys = {"AWS_ACCESS_KEY_ID": store.key_id, "AWS_SECRET_ACCESS_KEY": store.secret}
        release.put_secret("bucket", keys)
        release.put_secret("settings", {"partitions": "7"})
        account = {"create": True, "annotations": {"example.com/role": "tiering"}}
        release.deploy(tieredStorage=tiered, serviceAccount=account, config=CONFIG, **volumes)
        assert release.pods()["kavka-0"]["spec"]["serviceAccountName"] == "kavka"
        assert "num.partitions=7" in release.kavka("configs", "--describe", "--all", "--broker", 0)
        assert store.secret not in release.kubectl("get", "configmaps,statefulsets,pods", "-o=yaml")

        yield "read records that only the store has"
        configs = "remote.storage.enable=true,local.retention.ms=1000"
        release.kavka("configs", "--alter", "--topic", "ledger", "--add-config", configs)
        offsets = ["get-offsets", "--topic", "ledger", "--time"]
        ends = release.kavka(*offsets, "latest")
        wait_until(
            "the records have left the disk", lambda: release.kavka(*offsets, "earliest-local") == ends
        )
        assert any(key.startswith("kafka/ledger-") for key in store.objects())
        ledger.verify()

        yield "refuse another store"
        reason = "topics still need the store"
        release.expect_refusal(reason, tieredStorage=tiered | {"url": f"{url}-2"})
        release.expect_refusal(reason, tieredStorage=tiered | {"endpoint": ""})

        yield "the check runs as the account, now that it exists"
        query = "-o=jsonpath={.spec.template.spec.serviceAccountName}"
        assert release.kubectl("get", "job/kavka-check", query) == "kavka"

        yield "name the same objects in another way"
        release.deploy(
            tieredStorage=tiered | {"url": f"s3://{tiering_stores.BUCKET}"},
            config=CONFIG | {"rsm.config.key.prefix": "kafka/"},
            upgradeCheck={"store": False},
        )
        ledger.verify()

        yield "refuse another prefix after tiering is switched off"
        configs = "remote.storage.enable=false,remote.log.delete.on.disable=true"
        release.kavka("configs", "--alter", "--topic", "ledger", "--add-config", configs)
        release.expect_refusal(reason, config=CONFIG, upgradeCheck={"store": True})
        yield "uninstall"
        release.uninstall()
