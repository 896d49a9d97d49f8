"""What the chart renders and what it refuses. This needs Helm, but no cluster."""

import json
import re
import subprocess
from typing import Any

from tools import CHART, attempt, run

Values = dict[str, Any]

SET = {"firstId": 100, "replicas": 2}
TLS = {"tls": {"enabled": True, "secretName": "tls", "nodeSubject": "CN=kavka"}}
SCRAM = {"enabled": True, "nodes": {"secretName": "nodes"}}
OUTSIDE = {"enabled": True, "host": "kafka-{id}.example.com", "allowUnauthenticated": True}

# The values of each option, and texts that they must add to the rendering.
OPTIONS: list[tuple[Values, list[str]]] = [
    ({"clusterId": "5L6g3nShT-eMCtK--X86sw"}, ['"5L6g3nShT-eMCtK--X86sw"']),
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
    ({"controllers": {"mayFound": False}}, ["auto.found.enable=false"]),
    ({"external": OUTSIDE | {"allocateLoadBalancerNodePorts": False}}, ["NodePorts: false"]),
    (TLS, ["CONTROLLER:SSL", "ssl.client.auth=required", "super.users=User:CN=kavka\n"]),
    (
        {"scram": SCRAM | {"users": {"app": {"secretName": "app", "secretKey": "word"}}}},
        ["CONTROLLER:SASL_PLAINTEXT", "StandardAuthorizer", '{key: "word", path: "app"}', "post-install"],
    ),
    (
        TLS | {"scram": SCRAM, "acls": {"superUsers": ["User:ada"], "add": [["--topic", "$(a)"]]}},
        ["CONTROLLER:SASL_SSL", "super.users=User:kavka-nodes;User:ada", '- "$$(a)"'],
    ),
    (
        {
            "external": OUTSIDE
            | {"annotations": {"name": "n{id}"}, "loadBalancerSourceRanges": ["10.0.0.0/8"]}
        },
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
]

REFUSALS: list[tuple[Values, str]] = [
    ({"image": ""}, "Set image"),
    ({"image": {"repository": "kavka", "tag": "1"}}, "image is one text"),
    ({"config": {"num": {"partitions": 6}}}, "config.num\\.partitions=6"),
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
    ({"external": OUTSIDE | {"host": ""}}, "Set external.host"),
    ({"external": OUTSIDE | {"host": "kafka.example.com"}}, "must contain {id}"),
    ({"external": OUTSIDE | {"tlsSecretName": "public"}}, "needs tls.enabled"),
    ({"external": OUTSIDE | {"type": "NodePort", "firstNodePort": 65534}}, "above 65535"),
    ({"external": OUTSIDE | {"type": "NodePort", "loadBalancerSourceRanges": ["::/0"]}}, "not protect"),
    ({"metrics": {"podMonitor": {"enabled": True}}}, "needs metrics.enabled"),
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


def check_all() -> None:
    run("helm", "lint", "--strict", CHART, "--set=image=kavka:test")
    default = _render({})
    others = (_render({}, "other"), _render({}, "kavka", "--namespace=other"))
    assert len({_cluster_id(each) for each in (default, *others)}) == 3

    everything = TLS | {"scram": SCRAM, "external": OUTSIDE, "brokerSets": {"a": SET}}
    assert _render(everything) == _render(everything, "kavka", "--is-upgrade")

    for values, texts in OPTIONS:
        rendering = _render(values)
        for text in texts:
            assert rendering.count(text) > default.count(text), f"{values} does not add {text!r}."
    for values, reason in REFUSALS:
        done = _template(values)
        assert done.returncode != 0 and reason in done.stderr, f"{values}: {done.stderr or 'not refused'}"
    assert "begin with a letter" in _template({}, "1st").stderr
    print(f"The chart renders {len(OPTIONS)} sets of options, and refuses {len(REFUSALS)}.", flush=True)
