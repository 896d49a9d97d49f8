"""The objects and files that Strimzi's operator makes of a Kafka resource. Nothing here has an effect."""

import dataclasses
import json
from typing import Any

from namespace import OPENSHIFT_IDS

CLUSTER = "shop"
HEADLESS, BOOTSTRAP = f"{CLUSTER}-kafka-brokers", f"{CLUSTER}-kafka-bootstrap"
TRUST_BUNDLE, CLUSTER_CA, CLIENTS_CA = (
    f"{CLUSTER}-{name}" for name in ("trustbundle", "cluster-ca-cert", "clients-ca-cert")
)
# The nodes' service account and the subject of their certificates both have this name.
NODES_NAME = f"{CLUSTER}-kafka"
CONTROL, REPLICATION, TLS, SCRAM, AGENT, EXPORTER = 9090, 9091, 9093, 9094, 8443, 9404
LISTENERS = {CONTROL: "CONTROLPLANE", REPLICATION: "REPLICATION", TLS: "TLS", SCRAM: "SCRAM"}
MIN_ISR = 2
LOGGING = """\
appender.out.type=Console
appender.out.name=OUT
appender.out.layout.type=PatternLayout
appender.out.layout.pattern=%d %p %c{{1}} %m%n
rootLogger.level=INFO
rootLogger.appenderRef.out.ref=OUT
logger.access.name=kafka.authorizer.logger
logger.access.level={authorizer_level}
monitorInterval=30
"""
METRICS_RULE = {
    "pattern": r"kafka.\w+<type=(ReplicaManager|KafkaController), name=(\w+Count)><>Value",
    "name": "by_rule_$2",
}


@dataclasses.dataclass(frozen=True)
class Node:
    id: int
    pool: str
    roles: tuple[str, ...]

    @property
    def name(self) -> str:
        return f"{CLUSTER}-{self.pool}-{self.id}"

    @property
    def ports(self) -> list[int]:
        by_role = {"controller": [CONTROL], "broker": [REPLICATION, TLS, SCRAM]}
        return [port for role in self.roles for port in by_role[role]]

    def host(self, namespace: str) -> str:
        return f"{self.name}.{HEADLESS}.{namespace}.svc"

    def claim(self, volume: int) -> str:
        return f"data-{volume}-{self.name}"


# No smaller cluster has three voters, three brokers and each kind of node.
NODES = (
    Node(0, "controller", ("controller",)),
    Node(1, "both", ("broker", "controller")),
    Node(2, "both", ("broker", "controller")),
    Node(3, "broker", ("broker",)),
)
VOTERS, BROKERS = NODES[:3], NODES[1:]


@dataclasses.dataclass
class Resource:
    """What the user has asked for."""

    namespace: str
    image: str
    volumes: int = 2
    metadata_volume: int = 0
    authorizer_level: str = "INFO"
    config: dict[str, str] = dataclasses.field(default_factory=dict)


def _listener_settings(resource: Resource, node: Node, port: int) -> dict[str, str]:
    def secret(name: str, key: str) -> str:
        return f"${{strimzisecrets:{resource.namespace}/{name}:{key}}}"

    settings = {
        "ssl.keystore.type": "PEM",
        "ssl.keystore.key": secret(node.name, f"{node.name}.key"),
        "ssl.keystore.certificate.chain": secret(node.name, f"{node.name}.crt"),
    }
    if port == SCRAM:
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        settings["sasl.enabled.mechanisms"] = "SCRAM-SHA-512"
        settings["scram-sha-512.sasl.jaas.config"] = f"{module} required ;"
    else:
        trusted = "clients-ca.crt" if port == TLS else "cluster-ca.crt"
        settings["ssl.truststore.type"] = "PEM"
        settings["ssl.truststore.certificates"] = secret(TRUST_BUNDLE, trusted)
        settings["ssl.client.auth"] = "required"
    return {f"listener.name.{_listener(port).lower()}.{key}": value for key, value in settings.items()}


def _listener(port: int) -> str:
    return f"{LISTENERS[port]}-{port}"


def _provider_settings(node: Node) -> dict[str, str]:
    kafka = "org.apache.kafka.common.config.provider"
    providers = {
        "strimzienv": {"class": f"{kafka}.EnvVarConfigProvider", "param.allowlist.pattern": ".*"},
        "strimzisecrets": {"class": "io.strimzi.kafka.KubernetesSecretConfigProvider"},
    }
    if node in BROKERS:
        for name, kind in (("strimzifile", "File"), ("strimzidir", "Directory")):
            providers[name] = {"class": f"{kafka}.{kind}ConfigProvider", "param.allowed.paths": "/opt/kafka"}
    return {"config.providers": ",".join(providers)} | {
        f"config.providers.{name}.{key}": value
        for name in providers
        for key, value in providers[name].items()
    }


def server_config(resource: Resource, node: Node) -> dict[str, str]:
    log_dirs = [f"/var/lib/kafka/data-{volume}/kafka-log{node.id}" for volume in range(resource.volumes)]
    protocols = {port: "SASL_SSL" if port == SCRAM else "SSL" for port in sorted({CONTROL, *node.ports})}
    host = node.host(resource.namespace)
    settings = {
        "node.id": str(node.id),
        "process.roles": ",".join(node.roles),
        "controller.listener.names": _listener(CONTROL),
        "controller.quorum.voters": ",".join(
            f"{voter.id}@{voter.host(resource.namespace)}:{CONTROL}" for voter in VOTERS
        ),
        "metadata.log.dir": log_dirs[resource.metadata_volume],
        "log.dirs": ",".join(log_dirs),
        "listener.security.protocol.map": ",".join(f"{_listener(p)}:{protocols[p]}" for p in protocols),
        "listeners": ",".join(f"{_listener(port)}://0.0.0.0:{port}" for port in node.ports),
        "advertised.listeners": ",".join(f"{_listener(port)}://{host}:{port}" for port in node.ports),
        "sasl.enabled.mechanisms": "",
        "ssl.endpoint.identification.algorithm": "HTTPS",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": f"User:CN={NODES_NAME};User:CN=cluster-operator",
        "metric.reporters": "org.apache.kafka.common.metrics.JmxReporter",
        "min.insync.replicas": str(MIN_ISR),
        "default.replication.factor": "3",
        "offsets.topic.num.partitions": "3",
    }
    if node in BROKERS:
        settings["inter.broker.listener.name"] = _listener(REPLICATION)
    for port in protocols:
        settings |= _listener_settings(resource, node, port)
    return settings | _provider_settings(node) | resource.config


def _object(resource: Resource, kind: str, name: str, **fields: Any) -> dict[str, Any]:
    version = "rbac.authorization.k8s.io/v1" if kind.startswith("Role") else "v1"
    metadata = {"name": name, "namespace": resource.namespace}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def _config_map(resource: Resource, node: Node) -> dict[str, Any]:
    files = {
        "server.config": "\n".join(f"{key}={value}" for key, value in server_config(resource, node).items()),
        # An id may begin like a flag.
        "cluster.id": "-2F2a2Etc3RyaW16aS10ZQ",
        "metadata.version": "4.3-IV0",
        "log4j2.properties": LOGGING.format(authorizer_level=resource.authorizer_level),
        "metrics-config.json": json.dumps({"lowercaseOutputName": True, "rules": [METRICS_RULE]}),
    }
    return _object(resource, "ConfigMap", node.name, data=files)


def surroundings(resource: Resource) -> list[dict[str, Any]]:
    """All objects but the pods and the Secrets."""
    secrets = [TRUST_BUNDLE, CLUSTER_CA, CLIENTS_CA, *(node.name for node in NODES)]
    rule = {"apiGroups": [""], "resources": ["secrets"], "resourceNames": secrets, "verbs": ["get"]}
    account = {"kind": "ServiceAccount", "name": NODES_NAME, "namespace": resource.namespace}
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": NODES_NAME}
    ports = [{"name": name.lower(), "port": port} for port, name in LISTENERS.items()]
    headless = {"clusterIP": "None", "publishNotReadyAddresses": True, "ports": ports}
    bootstrap = {"selector": {"strimzi.io/broker-role": "true"}, "ports": ports[1:]}
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claims = [node.claim(volume) for node in NODES for volume in range(resource.volumes)]
    return [
        _object(resource, "ServiceAccount", NODES_NAME),
        _object(resource, "Role", NODES_NAME, rules=[rule]),
        _object(resource, "RoleBinding", NODES_NAME, subjects=[account], roleRef=role),
        _object(resource, "Service", HEADLESS, spec=headless | {"selector": {"strimzi.io/cluster": CLUSTER}}),
        _object(resource, "Service", BOOTSTRAP, spec=bootstrap),
        *(_object(resource, "PersistentVolumeClaim", name, spec=claim) for name in claims),
        *(_config_map(resource, node) for node in NODES),
    ]


def pod(resource: Resource, node: Node) -> dict[str, Any]:
    """Kubernetes itself mounts the files of the service account, at the same path as Strimzi does."""
    mounts: dict[str, dict[str, Any]] = {
        "/tmp": {"emptyDir": {"medium": "Memory", "sizeLimit": "5Mi"}},
        "/var/opt/kafka": {"emptyDir": {"medium": "Memory", "sizeLimit": "1Ki"}},
        "/opt/kafka/custom-config/": {"configMap": {"name": node.name}},
    }
    for volume in range(resource.volumes):
        mounts[f"/var/lib/kafka/data-{volume}"] = {"persistentVolumeClaim": {"claimName": node.claim(volume)}}
    variables = {
        "KAFKA_CLUSTER_NAME": CLUSTER,
        "KAFKA_HEAP_OPTS": "-Xms128M",
        "KAFKA_JMX_EXPORTER_ENABLED": "true",
        "STRIMZI_KAFKA_GC_LOG_ENABLED": "false",
    }

    def probe(name: str, period: int) -> dict[str, Any]:
        command = [f"/opt/kafka/kafka_{name}.sh"]
        return {"exec": {"command": command}, "periodSeconds": period, "timeoutSeconds": 5}

    container = {
        "name": "kafka",
        "image": resource.image,
        "args": ["/opt/kafka/kafka_run.sh"],
        "env": [{"name": name, "value": value} for name, value in variables.items()],
        "livenessProbe": probe("liveness", 10),
        "readinessProbe": probe("readiness", 2),
        # Without a request, a node would get the processor only when nothing else wants it.
        "resources": {"requests": {"cpu": "250m"}},
        "securityContext": {"readOnlyRootFilesystem": True},
        "volumeMounts": [{"name": f"mount-{index}", "mountPath": path} for index, path in enumerate(mounts)],
    }
    spec = {
        "containers": [container],
        "hostname": node.name,
        "subdomain": HEADLESS,
        "serviceAccountName": NODES_NAME,
        "securityContext": OPENSHIFT_IDS if node.id % 2 else {"fsGroup": 0},
        "volumes": [{"name": f"mount-{index}"} | source for index, source in enumerate(mounts.values())],
    }
    made = _object(resource, "Pod", node.name, spec=spec)
    is_broker = str(node in BROKERS).lower()
    made["metadata"]["labels"] = {"strimzi.io/cluster": CLUSTER, "strimzi.io/broker-role": is_broker}
    return made
