//! `kavka strimzi-run` as a plain process. `deploy/strimzi/test` runs it in real pods.

mod pod;

use std::fs;
use std::os::unix::fs::OpenOptionsExt;

use kavka_protocol::messages::DescribeConfigsRequest;
use kavka_protocol::messages::describe_configs_request::DescribeConfigsResource;

use crate::security::tls::Authority;
use crate::setup::configs::{BROKER, DELETE, SET, alter, altered};
use crate::support::client::Client;
use crate::support::node::wait_until;
use crate::support::topic;
use pod::Pod;

const DEFAULT_SOURCE: i8 = 5;

/// The keys that the operator would set, delete, or restart the pod for.
fn differences(pod: &Pod, client: &mut Client) -> Vec<String> {
    let node = DescribeConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name("0".into())
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_include_synonyms(true);
    let response = client.call(4, &request.with_resources(vec![node]));
    assert!(!format!("{response:?}").contains("-----BEGIN"));
    let described = &response.results[0].configs;
    assert!(described.len() > 200);
    let differing = described
        .iter()
        .filter(|entry| match pod.config.get(entry.name.as_str()) {
            _ if entry.name.as_str() == "broker.id" => false,
            Some(wanted) => !entry.is_sensitive && entry.value.as_deref() != Some(wanted),
            None => entry.config_source != DEFAULT_SOURCE,
        });
    differing.map(|entry| entry.name.to_string()).collect()
}

fn check(pod: &Pod, flags: &[&str]) -> (bool, String) {
    let output = pod
        .command()
        .args(["check", "server.config"])
        .args(flags)
        .output()
        .unwrap();
    (
        output.status.success(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

#[test]
fn operator_finds_nothing_to_change_and_its_changes_take_effect() {
    let mut pod = Pod::new("broker,controller");
    pod.start();
    let mut client = pod.client(&pod.broker);
    assert_eq!(differences(&pod, &mut client), [""; 0]);
    assert_eq!(
        alter(&mut client, BROKER, "0", &[("log.retention.ms", SET, "5000")]),
        altered()
    );
    wait_until("it is set", || {
        differences(&pod, &mut client) == ["log.retention.ms"]
    });
    assert_eq!(
        alter(&mut client, BROKER, "0", &[("log.retention.ms", DELETE, "")]),
        altered()
    );
    wait_until("it is deleted", || differences(&pod, &mut client).is_empty());

    let password = "listener.name.replication-9091.ssl.key.password";
    let refusal = alter(
        &mut client,
        BROKER,
        "0",
        &[(password, SET, "${strimzisecrets:users:name}")],
    );
    assert!(
        format!("{refusal:?}").contains("Secrets are read only when a node starts"),
        "{refusal:?}"
    );

    let log = pod.log();
    assert!(log.contains("jmxOptions of the Kafka resource has no effect") && !log.contains("jvmOptions"));
    assert!(!log.contains("-----BEGIN") && !log.contains("DEBUG") && !log.contains("healing"));
    pod.write(
        "log4j2.properties",
        "logger.r.name=kafka.request.logger\nlogger.r.level=DEBUG",
    );
    wait_until("requests are logged", || {
        differences(&pod, &mut client).is_empty() && pod.log().contains("DEBUG")
    });
    let (passes, text) = check(&pod, &[]);
    assert!(passes && text.contains("holds 1 log(s)"), "{text}");
}

#[test]
fn request_for_self_healing_gets_a_warning() {
    let mut pod = Pod::new("broker,controller");
    pod.set("kavka.self.healing=on");
    pod.start();
    assert!(pod.log().contains("kavka.self.healing is ignored"));
}

#[test]
fn agent_answers_the_cluster_s_certificates_while_a_log_is_recovered() {
    let mut pod = Pod::new("broker,controller");
    pod.start();
    let mut client = pod.client(&pod.broker);
    topic::create(&mut client, "t", 1, &[]);
    topic::produce(&mut client, "t", 0, topic::batch(None, &["a".to_owned()])).unwrap();
    assert!(
        pod.broker_state(Some(&pod.former_ca.issue("operator")))
            .ends_with("\r\n{\"brokerState\":3}")
    );
    assert_eq!(pod.broker_state(None), "");
    assert_eq!(
        pod.broker_state(Some(&Authority::new("clients").issue("user"))),
        ""
    );
    pod.kill();

    // The recovery waits at this pipe until it is opened from the other side.
    let pipe = pod.volume(0).join("t-0/leader-epoch-checkpoint");
    let _ = fs::remove_file(&pipe);
    assert!(
        std::process::Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );
    pod.launch();
    let recovering =
        r#"{"brokerState":2,"recoveryState":{"remainingLogsToRecover":1,"remainingSegmentsToRecover":0}}"#;
    wait_until("it recovers", || {
        pod.broker_state(Some(&pod.own)).ends_with(recovering)
    });
    assert!(pod.readiness().starts_with("HTTP/1.1 503"));
    wait_until("it is ready", || {
        let _ = fs::File::options()
            .write(true)
            .custom_flags(libc::O_NONBLOCK)
            .open(&pipe);
        pod.readiness().starts_with("HTTP/1.1 204")
    });
}

#[test]
fn controller_is_ready_without_a_quorum_and_has_no_broker_state() {
    let mut pod = Pod::new("controller");
    let other = pod.broker.number();
    pod.set(&format!(
        "controller.quorum.voters=0@127.0.0.1:{},1@127.0.0.1:{other}",
        pod.controller
    ));
    pod.start();
    assert!(pod.broker_state(Some(&pod.own)).starts_with("HTTP/1.1 404"));
}

#[test]
fn only_voter_keeps_its_topics_when_its_metadata_moves_to_a_new_volume() {
    let mut pod = Pod::new("broker,controller");
    let [old, new] = [0, 1].map(|number| pod.volume(number).display().to_string());
    let produce = |pod: &Pod| {
        topic::produce(
            &mut pod.client(&pod.broker),
            "t",
            0,
            topic::batch(None, &["a".into()]),
        )
    };
    pod.start();
    topic::create(&mut pod.client(&pod.broker), "t", 1, &[]);
    assert_eq!(produce(&pod), Ok(0));
    pod.kill();
    pod.set(&format!("log.dirs={old},{new}\nmetadata.log.dir={new}"));
    pod.start();
    wait_until("the record is still there", || {
        produce(&pod).is_ok_and(|offset| offset == 1)
    });
    assert!(!pod.volume(0).join("__cluster_metadata-0").exists());
    assert_eq!(fs::read_dir(pod.volume(0).parent().unwrap()).unwrap().count(), 1);
    pod.kill();

    pod.set(&format!("log.dirs={old},{new}\nmetadata.log.dir={old}"));
    pod.write("cluster.id", "4L6g3nShT-eMCtK--X86sw");
    assert!(pod.refusal().contains("Invalid cluster.id"));
    assert!(pod.volume(1).join("__cluster_metadata-0").exists());
}

#[test]
fn only_controller_begins_no_empty_cluster_when_the_volume_of_its_metadata_fails_or_is_removed() {
    let mut pod = Pod::new("controller");
    let [old, new] = [0, 1].map(|number| pod.volume(number).display().to_string());
    pod.set(&format!("log.dirs={old},{new}"));
    pod.start();
    pod.kill();
    fs::remove_dir_all(&old).unwrap();
    fs::write(&old, "").unwrap();
    pod.set(&format!("metadata.log.dir={new}"));
    assert!(pod.refusal().contains("which cannot be read"));
    pod.set(&format!("log.dirs={new}"));
    assert!(pod.refusal().contains("would begin an empty cluster"));
}

#[test]
fn refusal_is_one_line_that_names_the_cause_and_no_value() {
    for (lines, expected) in [
        (
            "a=${strimzisecrets:kafka/absent:name}",
            "Cannot read the Secret kafka/absent: it does not exist",
        ),
        (
            "a=${strimzisecrets:users:absent}",
            "The Secret users has no key absent.",
        ),
        (
            "broker.rack=${strimzisecrets:users:name}",
            "a node shows this key",
        ),
        (
            "super.users=${strimzisecrets:users:name}",
            "a node shows this key",
        ),
        (
            "remote.log.storage.system.enable=true\nkavka.remote.storage.url=s3://b\nrsm.config.chunk.size=${strimzisecrets:users:name}",
            "The value that rsm.config.chunk.size takes",
        ),
        (
            "metric.reporters=com.linkedin.kafka.cruisecontrol.Reporter",
            "`kavka balance`",
        ),
    ] {
        let mut pod = Pod::new("broker,controller");
        pod.set(lines);
        assert!(pod.refusal().contains(expected), "{expected}");
        assert!(!pod.log().contains("hush") && !pod.volume(0).exists());
    }
}

#[test]
fn check_judges_the_file_away_from_the_pod_and_names_each_plug_in() {
    let mut pod = Pod::new("broker,controller");
    pod.set(
        "config.providers=strimzisecrets,dir\n\
         config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
         broker.rack=${dir:/opt/kafka/init:rack.id}\nadvertised.listeners=REPLICATION-9091://${dir:/init:host}:1\n\
         a=${strimzisecrets:absent:key}",
    );
    let (passes, text) = check(&pod, &[]);
    assert!(passes && text.contains("not seen  directories"), "{text}");
    pod.set(
        "metric.reporters=com.linkedin.kafka.cruisecontrol.Reporter,io.strimzi.kafka.metrics.Reporter\n\
         client.quota.callback.class=io.strimzi.kafka.quotas.StaticQuotaCallback\n\
         authorizer.class.name=com.example.Authorizer\nnum.partitions=${strimzisecrets:users:name}\n\
         listener.name.a.plain.sasl.server.callback.handler.class=io.strimzi.kafka.oauth.server.plain.Handler\n\
         listener.name.a.plain.sasl.jaas.config=com.example.LoginModule required password=\"hush\";\n\
         ssl.cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA\nrsm.config.storage.aws.credentials.provider.class=a.Keys",
    );
    let (passes, text) = check(&pod, &[]);
    assert!(
        !passes && text.contains("9 obstacle(s)") && !text.contains("hush"),
        "{text}"
    );
    for expected in [
        "`kavka balance`",
        "jmxPrometheusExporter",
        "quotas.type to kafka",
        "It names com.example.Authorizer.",
        "num.partitions takes its value from a Secret",
        "does not serve OAuth over PLAIN",
        "It names com.example.LoginModule.",
        "It names a.Keys.",
        "ssl.cipher.suites",
    ] {
        assert!(text.contains(expected), "{expected:?} is not in:\n{text}");
    }
}

#[test]
fn check_away_from_the_pod_finds_oauth_without_an_audience() {
    let mut pod = Pod::new("broker,controller");
    pod.set(
        "listener.security.protocol.map=CONTROLPLANE-9090:SSL,REPLICATION-9091:SSL,A:SASL_SSL\n\
         listeners=CONTROLPLANE-9090://:1,REPLICATION-9091://:2,A://:3\n\
         listener.name.a.sasl.enabled.mechanisms=OAUTHBEARER\n\
         listener.name.a.sasl.oauthbearer.jwks.endpoint.url=https://localhost:1/keys",
    );
    let (passes, text) = check(&pod, &[]);
    assert!(
        !passes && text.contains("needs sasl.oauthbearer.expected.audience"),
        "{text}"
    );
}

#[test]
fn check_away_from_the_pod_judges_the_options_of_strimzis_oauth() {
    for (option, is_served) in [
        ("client.secret", true),
        ("introspection.endpoint.uri", false),
        ("custom.claim.check", false),
        ("ssl.truststore.type", false),
    ] {
        let mut pod = Pod::new("broker,controller");
        pod.set(&format!(
            "listener.security.protocol.map=CONTROLPLANE-9090:SSL,REPLICATION-9091:SSL,A:SASL_SSL\n\
             listeners=CONTROLPLANE-9090://:1,REPLICATION-9091://:2,A://:3\n\
             principal.builder.class=io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder\n\
             listener.name.a.sasl.enabled.mechanisms=OAUTHBEARER\n\
             listener.name.a.oauthbearer.sasl.server.callback.handler.class=\
             io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler\n\
             listener.name.a.oauthbearer.sasl.jaas.config=\
             org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
             oauth.jwks.endpoint.uri=\"${{strimzisecrets:oauth:keys}}\" oauth.valid.issuer.uri=a \
             oauth.check.audience=\"${{strimzisecrets:oauth:flag}}\" oauth.ssl.truststore.location=a oauth.{option}=hush;"
        ));
        let (passes, text) = check(&pod, &[]);
        assert_eq!((passes, text.contains(option)), (is_served, !is_served), "{text}");
        assert_eq!(
            text.contains("cannot read all oauth.* options"),
            is_served,
            "{text}"
        );
        assert!(
            text.contains("OAUTH_* variables") && !text.contains("hush"),
            "{text}"
        );
    }
}
