"""What the chart renders and what it refuses. This needs Helm, but no cluster."""

import hashlib
import json
import re
import subprocess
from typing import Any

from tools import CHART, attempt, run

from servers import ROOT

Values = dict[str, Any]

SET = {"firstId": 100, "replicas": 2}
TLS = {"tls": {"enabled": True, "secretName": "tls", "nodeSubject": "CN=kavka"}}
SCRAM = {"enabled": True, "nodes": {"secretName": "nodes"}}
OUTSIDE = {"enabled": True, "host": "kafka-{id}.example.com", "allowUnauthenticated": True}
NODE_PORTS = OUTSIDE | {"type": "NodePort"}
RANGES = OUTSIDE | {"loadBalancerSourceRanges": ["10.0.0.0/8"]}
HIGH_IDS = {"brokerSets": {"a": SET | {"firstId": 2767}}}
EVERYTHING = TLS | {"scram": SCRAM, "external": OUTSIDE, "brokerSets": {"a": SET}}
REGISTRY = {"schemaRegistry": {"enabled": True}}
LEVEL = "kavka.schema.registry.compatibility.level"
CONSOLE = "kavka.console.listener"
DEDICATED = {"controllers": {"dedicated": True}, "brokerSets": {"a": SET}}
S3 = {"url": "s3://bucket/a"}
SECRET_KEY = "rsm.config.storage.aws.secret.access.key"
AZURE = {"url": "az://b"}
ENDPOINT = "rsm.config.storage.azure.endpoint.url"
WITH_TOKEN = {"config": {ENDPOINT: "https://a.test?sp=rwd&sig=word"}}
MOUNT = {"name": "shared", "mountPath": "/mnt/store"}
CLAIM = {"name": "shared", "persistentVolumeClaim": {"claimName": "nfs"}}
MIRROR = {"name": "msk", "secretName": "file"}
BACKUP = S3 | {"name": "main"}
SHARED = {"extraVolumes": [CLAIM], "extraVolumeMounts": [MOUNT]}

# Values, and the digest of their StatefulSets. With any other StatefulSets, an upgrade of the chart alone
# would roll the pods, which needs a step in CHANGELOG.md.
RELEASED: list[tuple[Values, str]] = [
    ({}, "9db29b31d915748b"),
    (EVERYTHING, "4dc09096bbaa9d43"),
    ({"config": {"kavka.remote.storage.url": S3["url"], SECRET_KEY: "${env:KEY}"}}, "a93882a30fc9a053"),
    ({"external": NODE_PORTS | {"firstNodePort": 40000}}, "aa828b0cd089c0f0"),
]
# A release that began with the chart of 0.2.0 lacks these, for as long as each upgrade has `--reuse-values`.
NEWER_KEYS = ["protectInternalTopics", "networkPolicy", "selfHealing"]

# The values of each option, and texts that they must add to the rendering.
OPTIONS: list[tuple[Values, list[str]]] = [
    ({"clusterId": "5L6g3nShT-eMCtK--X86sw"}, ['"5L6g3nShT-eMCtK--X86sw"']),
    ({"config": {CONSOLE: "localhost:8080"}}, [f"{CONSOLE}=localhost:8080"]),
    (DEDICATED | {"config": {CONSOLE: ""}}, [f"{CONSOLE}=\n"]),
    ({"clusterDomain": "k8s.test"}, ["servers=kavka-0.kavka-nodes.default.svc.k8s.test:9093,kavka-1."]),
    ({"controllers": {"replicas": 1}}, ["default.replication.factor=1", "min.insync.replicas=1"]),
    (
        {"brokerSets": {"a": SET | {"rack": "r", "storage": {"size": "1Ti"}, "nodeSelector": {"zone": "r"}}}},
        [
            "start: 100",
            "101 kavka-a-101.",
            "broker.rack=r",
            'storage: "1Ti"',
            '{"zone":"r"}',
            "roles=broker\n",
        ],
    ),
    (
        {"controllers": {"dedicated": True}, "brokerSets": {"a": SET}},
        ["process.roles=controller\n", "default.replication.factor=2", 'kavka/broker: "false"'],
    ),
    (
        {"config": {"log.retention.bytes": 10**12, "a": False, "b": "x\\y\nz", "min.insync.replicas": 3}},
        ["log.retention.bytes=1000000000000\n", "a=false", "b=x\\\\y\\nz", "min.insync.replicas=3"],
    ),
    ({"config": {"kavka.protected.topics": "orders"}}, [",_schemas,_kavka_mirrors,orders\n"]),
    ({"config": {"kavka.protected.topics": "a"}, "protectInternalTopics": False}, ["protected.topics=a\n"]),
    ({"config": {"leader.imbalance.check.interval.seconds": 5}}, ["check.interval.seconds=5\n"]),
    ({"controllers": {"mayFound": False}}, ["auto.found.enable=false"]),
    ({"external": OUTSIDE | {"allocateLoadBalancerNodePorts": False}}, ["NodePorts: false"]),
    ({"scram": SCRAM, "external": OUTSIDE | {"allowUnencrypted": True}}, ["NodePorts: true"]),
    (TLS, ["CONTROLLER:SSL", "ssl.client.auth=required", "super.users=User:CN=kavka\n"]),
    (
        {"scram": SCRAM | {"users": {"app": {"secretName": "app", "secretKey": "word"}}}},
        ["CONTROLLER:SASL_PLAINTEXT", "StandardAuthorizer", '{key: "word", path: "app"}'],
    ),
    (
        TLS | {"scram": SCRAM, "acls": {"superUsers": ["User:ada"], "add": [["--topic", "$(a)"]]}},
        ["CONTROLLER:SASL_SSL", "super.users=User:kavka-nodes;User:ada", '- "$$(a)"'],
    ),
    (
        {"external": RANGES | {"annotations": {"name": "n{id}"}, "allocateLoadBalancerNodePorts": True}},
        ["type: LoadBalancer", '"name": "n2"', '["10.0.0.0/8"]', "EXTERNAL://:9094"],
    ),
    ({"external": OUTSIDE | {"type": "NodePort"}, "brokerSets": {"a": SET}}, ["nodePort: 30101"]),
    (TLS | {"external": OUTSIDE | {"tlsSecretName": "public"}}, ["external-tls.pem", 'secretName: "public"']),
    (
        {"metrics": {"enabled": True, "podMonitor": {"enabled": True, "labels": {"team": "a"}}}},
        ["kavka.metrics.listener=:9404", "kind: PodMonitor", "team: a"],
    ),
    (
        {"restarts": {"maxWaitSeconds": 1, "settleSeconds": 2}, "upgradeCheck": {"waitSeconds": 3}},
        ["terminationGracePeriodSeconds: 421", '- "2"', '- "3"'],
    ),
    (
        {
            "spreadOverHosts": "required",
            "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": []}},
            "tolerations": [{"key": "kafka"}],
            "topologySpreadConstraints": [{"topologyKey": "zone"}],
            "priorityClassName": "high",
            "resources": {"limits": {"memory": "1Gi"}},
        },
        [
            "requiredDuring",
            "nodeAffinity",
            '"kafka"',
            '"controllers"}},"topologyKey":"zone"',
            '"high"',
            "1Gi",
        ],
    ),
    (
        {
            "podLabels": {"team": "a"},
            "podAnnotations": {"note": "b"},
            "env": [{"name": "KAVKA_LOG", "value": "warn"}],
            "imagePullSecrets": ["registry", {"name": "mirror"}],
        },
        ["team: a", "note: b", "name: KAVKA_LOG", 'name: "registry"'],
    ),
    ({"external": NODE_PORTS} | HIGH_IDS, ["nodePort: 32768"]),
    (
        REGISTRY | {"config": {LEVEL: "full"}},
        ["registry.listener=http://:8081", "http-registry, port: 8081", "containerPort: 8081", "level=full"],
    ),
    (REGISTRY | EVERYTHING, ["registry.listener=https://:8081", "registry.broker.listener.name=INTERNAL"]),
    (
        {"tieredStorage": S3 | {"region": "eu-west-1", "endpoint": "https://s3.test"}},
        ["storage.url=s3://bucket/a\n", "storage.s3.region=eu-west-1", "s3.endpoint.url=https://s3.test"],
    ),
    ({"tieredStorage": {"url": "gs://b", "endpoint": "http://g.test"}}, ["gcs.endpoint.url=http://g.test"]),
    (
        {
            "tieredStorage": {"url": "az://b", "account": "shop"},
            "serviceAccount": {"create": True, "annotations": {"azure.workload.identity/client-id": "id"}},
            "podLabels": {"azure.workload.identity/use": "true"},
        },
        ["azure.account.name=shop", "kind: ServiceAccount", "client-id: id", 'identity/use: "true"'],
    ),
    ({"tieredStorage": S3, "config": {SECRET_KEY: "${env:KEY}"}}, ["access.key=${env:KEY}"]),
    ({"tieredStorage": AZURE, "config": {ENDPOINT: "https://a.test?sig=${env:SIG}"}}, ["sig=${env:SIG}"]),
    ({"upgradeCheck": {"store": False}}, ['- "-ge 2"\n            - "false"']),
    ({"tieredStorage": {"url": "/mnt/store/a"}} | SHARED, ["storage.url=/mnt/store/a", '"claimName":"nfs"']),
]

REFUSALS: list[tuple[Values, str]] = [
    ({"image": ""}, "Set image"),
    ({"backups": [BACKUP, BACKUP | {"name": "b"}]}, "s3://bucket/a is there twice"),
    ({"backups": [BACKUP, BACKUP | AZURE]}, "main is there twice"),
    ({"backups": [{"name": "a"}]}, "either url or claimName"),
    ({"backups": [BACKUP | {"url": "/tmp/a"}]}, "does not match pattern"),
    ({"backups": [BACKUP | {"name": "a" * 40, "schedule": "@daily"}]}, "over 52 characters"),
    ({"backups": [BACKUP | {"config": {"storage.aws.secret.access.key": "word"}}]}, "is a credential"),
    ({"mirrors": [MIRROR, MIRROR]}, "msk is there twice"),
    ({"mirrors": [MIRROR | {"name": "a b"}]}, "does not match pattern"),
    ({"mirrors": [{"name": "msk"}]}, "secretName"),
    ({"image": {"repository": "kavka", "tag": "1"}}, "image is one text"),
    ({"config": {"num": {"partitions": 6}}}, "config.num\\.partitions=6"),
    ({"config": {"kavka.self.healing": "on"}}, "Set selfHealing"),
    ({"selfHealing": "always"}, "selfHealing"),
    ({"replicas": 3}, "'replicas' not allowed"),
    ({"clusterId": "my-cluster"}, "clusterId"),
    ({"controllers": {"replicas": 2}}, "must be odd"),
    ({"controllers": {"replicas": 1}, "brokerSets": {"a": SET}}, "second quorum"),
    ({"controllers": {"dedicated": True}}, "has no broker"),
    ({"controllers": {"replicas": 1, "mayFound": False}}, "no quorum to join"),
    ({"brokerSets": {"a": SET | {"firstId": 2}}}, "controllers and a both have the node id 2"),
    ({"brokerSets": {"a": SET, "b": SET | {"firstId": 101}}}, "a and b both have the node id 101"),
    ({"brokerSets": {"controllers": SET}}, "cannot be named controllers"),
    ({"brokerSets": {"a" * 45: SET}}, "over 50 characters"),
    ({"config": {"default.replication.factor": 4}}, "above the number of brokers"),
    ({"config": {"default.replication.factor": "1"}}, "can never be in sync"),
    ({"config": {"controller.quorum.voters": "0@a:1"}}, "sets controller.quorum.voters itself"),
    ({"config": {"listener.name.controller.ssl.client.auth": "none"}}, "ssl.client.auth itself"),
    ({"config": {"a\nlisteners": "b"}}, "does not match pattern"),
    ({"config": {"log.flush.interval.messages": 2**63 - 1}}, "in quotes"),
    (DEDICATED | {"config": {CONSOLE: "localhost:8080"}}, "dedicated controllers would not start"),
    ({"env": [{"name": "KAFKA_LISTENERS", "value": ""}]}, "would override"),
    ({"podLabels": {"app.kubernetes.io/component": "a"}}, "selects its pods"),
    ({"tls": {"enabled": True}}, "set together"),
    ({"tls": {"secretName": "tls"}}, "set together"),
    ({"tls": {"enabled": True, "secretName": "tls"}}, "Set tls.nodeSubject"),
    ({"scram": {"enabled": True}}, "set together"),
    ({"scram": {"users": {"app": {"secretName": "app"}}}}, "needs scram.enabled"),
    ({"scram": SCRAM | {"users": {"kavka-nodes": {"secretName": "app"}}}}, "lock the nodes out"),
    ({"acls": {"superUsers": ["User:ada"]}}, "acls needs"),
    ({"external": OUTSIDE | {"allowUnauthenticated": False}}, "let everybody in"),
    ({"scram": SCRAM, "external": OUTSIDE}, "in clear text"),
    ({"external": RANGES}, "node port of a LoadBalancer"),
    ({"external": OUTSIDE | {"host": ""}}, "Set external.host"),
    ({"external": OUTSIDE | {"host": "kafka.example.com"}}, "must contain {id}"),
    ({"external": OUTSIDE | {"tlsSecretName": "public"}}, "needs tls.enabled"),
    ({"external": OUTSIDE | {"type": "NodePort", "firstNodePort": 65534}}, "above 65535"),
    ({"external": OUTSIDE | {"type": "NodePort", "loadBalancerSourceRanges": ["::/0"]}}, "not protect"),
    ({"metrics": {"podMonitor": {"enabled": True}}}, "needs metrics.enabled"),
    (REGISTRY | TLS, "needs scram too"),
    (REGISTRY | {"scram": SCRAM}, "needs tls too"),
    (REGISTRY | {"config": {LEVEL: "STRICT"}}, "no level of compatibility"),
    ({"config": {"kavka.schema.registry.listener": ":8081"}}, "registry.listener itself"),
    ({"config": {"kavka.schema.registry.allow.insecure": True}}, "allow.insecure itself"),
    ({"serviceAccount": {"name": "own", "annotations": {"a": "b"}}}, "needs serviceAccount.create"),
    ({"serviceAccount": {"name": "default", "create": True}}, "Choose another"),
    ({"extraVolumes": [CLAIM | {"name": "data"}]}, "data is taken"),
    ({"extraVolumes": [CLAIM, CLAIM]}, "shared is taken"),
    ({"extraVolumeMounts": [MOUNT]}, "no volume named shared"),
    (SHARED | {"extraVolumeMounts": [MOUNT | {"mountPath": "/var/lib/kafka/data/a"}]}, "data/a itself"),
    ({"tieredStorage": {"url": "s3://id:word@bucket"}}, "does not match pattern"),
    ({"tieredStorage": S3 | {"endpoint": "https://a.test?sig=word"}}, "does not match pattern"),
    ({"tieredStorage": {"url": "gs://b", "region": "a"}}, "begins with s3://"),
    ({"tieredStorage": S3 | {"account": "a"}}, "begins with az://"),
    ({"tieredStorage": {"secretName": "bucket"}}, "names a bucket"),
    ({"tieredStorage": S3, "config": {"kavka.remote.storage.url": "s3://b"}}, "from tieredStorage"),
    ({"tieredStorage": S3, "config": {SECRET_KEY: "word"}}, "would stand in a ConfigMap"),
    (WITH_TOKEN, "endpoint.url would stand in a ConfigMap"),
    ({"config": {"listener.name.external.ssl.key.password": 1234}}, "key.password would stand"),
    ({"config": {"sasl.oauthbearer.jwks.endpoint.url": "https://me:word@a.test"}}, "url would stand"),
    ({"tieredStorage": {"url": "/mnt/store2"}} | SHARED, "all brokers share"),
    (
        SHARED
        | {"tieredStorage": {"url": "/mnt/store"}, "extraVolumes": [{"name": "shared", "emptyDir": {}}]},
        "all brokers share",
    ),
]


def _template(values: Values, release: str = "kavka", *flags: str) -> subprocess.CompletedProcess[str]:
    text = json.dumps({"image": "kavka:test"} | values)
    return attempt("helm", "template", release, CHART, "--namespace=default", *flags, "-f", "-", stdin=text)


def _render(values: Values, release: str = "kavka", *flags: str) -> str:
    done = _template(values, release, *flags)
    assert done.returncode == 0, f"{values}: {done.stderr}"
    return done.stdout


def _cluster_id(rendering: str) -> str:
    (cluster_id,) = set(re.findall(r'CLUSTER_ID, value: "([^"]*)"', rendering))
    return str(cluster_id)


def _workloads(values: Values) -> dict[str, str]:
    """The text of each StatefulSet, Deployment, CronJob and Job, by its name."""
    documents = _render(values).split("\n---\n")
    heading = r"^kind: (?:StatefulSet|Deployment|CronJob|Job)\nmetadata:\n  name: (.*)"
    return {found[1]: text for text in documents if (found := re.search(heading, text, re.MULTILINE))}


def _having(text: str, workloads: dict[str, str]) -> set[str]:
    return {name for name, workload in workloads.items() if text in workload}


def _digest(values: Values, *flags: str) -> str:
    rendering = _render(values, "kavka", "--show-only=templates/statefulsets.yaml", *flags)
    lines = [line for line in rendering.splitlines() if line.strip() and not line.lstrip().startswith("#")]
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()[:16]


def _check_released_values() -> None:
    for values, digest in RELEASED:
        assert _digest(values) == digest, f"An upgrade with {values} would roll the pods."
    default = RELEASED[0][1]
    assert _digest(dict.fromkeys(NEWER_KEYS)) == default
    assert _render({"upgradeCheck": {"store": None}}) == _render({})
    # The pods of a release on OpenShift may have been allowed their ids, and own their files under them.
    assert _digest({}, "--api-versions=security.openshift.io/v1") == default


def _check_who_gets_what() -> None:
    """An identity, credentials and volumes reach the pods that need them."""
    base = TLS | {"controllers": {"dedicated": True}, "brokerSets": {"a": SET}, "acls": {"add": [["--a"]]}}
    nodes, checks = {"kavka", "kavka-a"}, {"kavka-check", "kavka-check-back"}
    everyone = nodes | checks | {"kavka-access"}

    volume = {"name": "shared", "secret": {"secretName": "files"}}
    values = {"tieredStorage": S3 | {"secretName": "bucket"}, "serviceAccount": {"name": "own"}}
    workloads = _workloads(base | values | SHARED | {"extraVolumes": [volume]})
    assert _having('serviceAccountName: "own"', workloads) == everyone
    assert "kind: ServiceAccount" not in _render(values)
    assert _having('secretRef: {name: "bucket"}', workloads) == {"kavka-a"}
    assert _having('"mountPath":"/mnt/store"', workloads) == everyone
    assert _having('{"optional":true,"secretName":"files"}', workloads) == checks
    assert _having('{"secretName":"files"}', workloads) == everyone - checks
    assert _having("mountPath: /mnt/required/shared", workloads) == checks

    dedicated = base | {"scram": SCRAM}
    with_registry = _workloads(dedicated | REGISTRY)
    assert _having("containerPort: 8081", with_registry) == {"kavka-a"}
    assert with_registry["kavka"] == _workloads(dedicated)["kavka"], "The controllers would roll."

    roles = [{"serviceAccount": {"create": True, "annotations": {"role": role}}} for role in "ab"]
    assert _having('serviceAccountName: "kavka"', _workloads(base | roles[0])) == everyone - checks
    assert _digest(roles[0]) != _digest(roles[1])

    workloads = _workloads(base | {"openShift": True, "securityContext": {"runAsUser": 1000}})
    for key in ("runAsUser", "runAsGroup", "fsGroup"):
        assert not _having(f'"{key}"', workloads)
    for text in ('"runAsNonRoot":true', '"RuntimeDefault"', '"drop":["ALL"]', 'Escalation":false'):
        assert _having(text, workloads) == everyone


def _check_mirrors() -> None:
    back = {"name": "back", "secretName": "other", "reverse": True, "serviceAccountName": "iam"}
    base = EVERYTHING | {"metrics": {"enabled": True, "podMonitor": {"enabled": True}}}
    values = base | {"mirrors": [MIRROR, back]}
    assert _digest(values) == _digest(base), "A new mirror would roll the nodes."
    assert _render({"mirrors": None}) == _render({})
    assert _render(values).count("kind: PodMonitor") == 2
    workloads = _workloads(values)
    for text in ("mirror run /run/kavka/msk.properties", 'secretName: "file"'):
        assert _having(text, workloads) == {"kavka-mirror-msk"}
    for text in ("mirror reverse /run/kavka/back.properties", 'serviceAccountName: "iam"'):
        assert _having(text, workloads) == {"kavka-mirror-back"}
    assert "metrics.listener=:9404" in workloads["kavka-mirror-msk"]
    for text in ("nodes-password", "tls.key", "component: node"):
        assert text not in workloads["kavka-mirror-msk"]


def _check_backups() -> None:
    main = BACKUP | {"secretName": "keys", "config": {"storage.s3.region": "r"}, "flags": ["--topics=a$"]}
    night = {"name": "night", "claimName": "nfs", "schedule": "0 3 * * *"}
    idle = AZURE | {"name": "idle", "schedule": "@daily", "paused": True, "serviceAccountName": "iam"}
    base = EVERYTHING | REGISTRY | {"metrics": {"enabled": True, "podMonitor": {"enabled": True}}}
    values = base | {"backups": [main, night, idle]}
    assert _digest(values) == _digest(base), "A new backup would roll the nodes."
    assert _render({"backups": None}) == _render({})
    assert _render(values).count("kind: PodMonitor") == 2
    workloads = _workloads(values)
    for names, texts in {
        "main": ['secretRef: {name: "keys"}', "s3.region=r", '"--metrics-listener=:9404","--topics=a$$"'],
        "night": ["kind: CronJob", '"--once"', '"--to","/mnt/backups/night"', 'claimName: "nfs"'],
        "idle": ['["sleep","1000000000"]', 'serviceAccountName: "iam"'],
        "main idle": ["kind: Deployment", "/run/kavka/certificates"],
        "main night idle": ['REGISTRY_SCHEME, value: "https"', "component: backup"],
    }.items():
        for text in texts:
            assert _having(text, workloads) == {f"kavka-backup-{name}" for name in names.split()}, text


def _open_ports(values: Values) -> set[int]:
    """The ports of the rules that name no peer."""
    policy = _render(values, "kavka", "--show-only=templates/network-policy.yaml")
    rules = "".join(rule for rule in policy.split("\n    - ")[1:] if "from:" not in rule)
    ranges = re.findall(r"\{port: (\d+)(?:, endPort: (\d+))?\}", rules)
    return {port for first, last in ranges for port in range(int(first), int(last or first) + 1)}


def _check_network_policy() -> None:
    for values in ({}, EVERYTHING, {"networkPolicy": None}):
        assert set(range(1, 65536)) - _open_ports(values) == {9093, 9099}
    clients = {"networkPolicy": {"clients": [{"podSelector": {"matchLabels": {"team": "a"}}}]}}
    assert not _open_ports(clients)
    assert _open_ports(clients | {"external": OUTSIDE}) == {9094}
    assert "kind: NetworkPolicy" not in _render({"networkPolicy": {"enabled": False}})


def _check_record() -> None:
    """The record of what was applied is written after the job that compares with the last one."""
    users = {name: {"secretName": name} for name in ("b", "a")}
    values = {"scram": SCRAM | {"users": users}, "acls": {"add": [["--topic", "$a"], ["--cluster"]]}}
    for given, texts in (
        ({}, ['users: ""', 'acls: ""']),
        (values, ['users: "a\\nb"', 'acls: "--topic\\n$a\\n;\\n--cluster\\n;"']),
    ):
        rendering = _render(given)
        (record,) = (each for each in rendering.split("\n---\n") if "  cluster-id: " in each)
        for text in (*texts, _cluster_id(rendering), 'hook-weight: "1"', "hook: post-install,"):
            assert text in record, text
        assert {"kavka", "kavka-access"} <= _having("kavka-applied, optional: true", _workloads(given))


def _check_self_healing() -> None:
    """Only the founder of a cluster reads the default, and the job stores only what the user has chosen."""
    default = _render({})
    assert "\n    kavka.self.healing=" not in default
    assert "\n    leader.imbalance.check.interval.seconds=30\n" in default
    for given, chosen in ((None, ""), ("", ""), (True, "on"), (False, "off"), ("dry-run", "dry-run")):
        values = {"selfHealing": given, "acls": {"add": [["--cluster"]]}} | TLS
        rendering = _render(values)
        assert f'  self-healing: "{chosen or "on"}"' in rendering
        assert re.search(rf'- access\s+- "{chosen}"\s+- "--cluster"', rendering), given
    assert _digest({"selfHealing": "off"}) == _digest({}), "A change of the mode would roll the nodes."


def _check_warnings() -> None:
    """The chart cannot know a cluster's range of node ports."""
    text = json.dumps({"image": "kavka:test", "external": NODE_PORTS} | HIGH_IDS)
    output = run("helm", "install", "kavka", CHART, "--dry-run=client", "-f", "-", stdin=text)
    assert output.split("\nNOTES:\n")[1].count("past 32767") == 1


def _check_passwords() -> None:
    """Each key of the type password is refused, as a secret or as one that the chart sets itself."""
    rows = [line.split("\t") for line in (ROOT / "src/base/config/configs.tsv").read_text().splitlines()]
    keys = [row[1] for row in rows if row[2:3] == ["PASSWORD"]]
    assert keys
    for key in keys:
        assert key in _template({"config": {key: "word"}}).stderr, f"{key} is not refused."


def check_all() -> None:
    run("helm", "lint", "--strict", CHART, "--set=image=kavka:test")
    default = _render({})
    others = (_render({}, "other"), _render({}, "kavka", "--namespace=other"))
    assert len({_cluster_id(each) for each in (default, *others)}) == 3

    assert _render(EVERYTHING) == _render(EVERYTHING, "kavka", "--is-upgrade")
    _check_released_values()
    _check_who_gets_what()
    _check_mirrors()
    _check_backups()
    _check_network_policy()
    _check_record()
    _check_self_healing()
    _check_warnings()
    _check_passwords()

    for values, texts in OPTIONS:
        rendering = _render(values)
        for text in texts:
            assert rendering.count(text) > default.count(text), f"{values} does not add {text!r}."
    for values, reason in REFUSALS:
        done = _template(values)
        assert done.returncode != 0 and reason in done.stderr, f"{values}: {done.stderr or 'not refused'}"
    assert "begin with a letter" in _template({}, "1st").stderr
    print(f"The chart renders {len(OPTIONS)} sets of options, and refuses {len(REFUSALS)}.", flush=True)
