//! A tool logs in to a mock of Amazon MSK with the properties of Amazon's manual.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Bytes, BytesMut};
use kavka_protocol::messages::*;
use kavka_protocol::{ApiKey, Decodable, Encodable, ErrorCode};
use kavka_security::sasl::oauthbearer::message::FirstMessage;
use kavka_security::tls::crypto_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

const IAM: &str = "sasl.mechanism=AWS_MSK_IAM
sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required;
sasl.client.callback.handler.class=software.amazon.msk.auth.iam.IAMClientCallbackHandler";
const OAUTH: &str = "sasl.mechanism=OAUTHBEARER
sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;
sasl.login.callback.handler.class=software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler
sasl.client.callback.handler.class=software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler";

/// Counts the logins with the key `GOODBUSY`, of which the first two come too soon.
static BUSY_LOGINS: AtomicUsize = AtomicUsize::new(0);

/// Admits only the key `GOOD` in the region `eu-west-1`.
fn judge(message: &[u8]) -> SaslAuthenticateResponse {
    let response = SaslAuthenticateResponse::default();
    let Some(message) = FirstMessage::parse(message) else {
        return response
            .with_error_code(ErrorCode::SaslAuthenticationFailed.code())
            .with_error_message(Some("Access denied".into()));
    };
    let url = String::from_utf8(URL_SAFE_NO_PAD.decode(message.token).unwrap()).unwrap();
    if url.contains("Credential=GOODBUSY") && BUSY_LOGINS.fetch_add(1, Ordering::Relaxed) < 2 {
        return response
            .with_error_code(ErrorCode::SaslAuthenticationFailed.code())
            .with_error_message(Some("[0]: Too many connects".into()));
    }
    match url.starts_with("https://kafka.eu-west-1.amazonaws.com/?") && url.contains("Credential=GOOD") {
        true => response,
        false => response.with_auth_bytes(r#"{"status":"invalid_token"}"#.into()),
    }
}

fn serve(mut stream: impl Read + Write, port: u16) -> Option<()> {
    loop {
        let mut size = [0; 4];
        stream.read_exact(&mut size).ok()?;
        let mut request = vec![0; u32::from_be_bytes(size) as usize];
        stream.read_exact(&mut request).ok()?;
        let mut request = Bytes::from(request);
        let header = RequestHeader::decode(&mut request, 1).ok()?;
        let (version, mut body) = (
            header.request_api_version,
            BytesMut::from(&header.correlation_id.to_be_bytes()[..]),
        );
        let encoded = match ApiKey::from_code(header.request_api_key)? {
            ApiKey::ApiVersions => {
                let served = [
                    (ApiKey::Metadata, 7),
                    (ApiKey::SaslHandshake, 1),
                    (ApiKey::SaslAuthenticate, 1),
                ];
                let served = served.map(|(key, max)| {
                    api_versions_response::ApiVersion::default()
                        .with_api_key(key.code())
                        .with_max_version(max)
                });
                ApiVersionsResponse::default()
                    .with_api_keys(served.into())
                    .encode(&mut body, version)
            }
            ApiKey::SaslHandshake => {
                assert!(request.ends_with(b"OAUTHBEARER"));
                SaslHandshakeResponse::default().encode(&mut body, version)
            }
            ApiKey::SaslAuthenticate => judge(&request[4..]).encode(&mut body, version),
            _ => {
                let broker = metadata_response::MetadataResponseBroker::default()
                    .with_host("127.0.0.1".into())
                    .with_port(port.into());
                let topic = metadata_response::MetadataResponseTopic::default()
                    .with_name(Some(TopicName("orders".into())));
                MetadataResponse::default()
                    .with_brokers(vec![broker])
                    .with_topics(vec![topic])
                    .encode(&mut body, version)
            }
        };
        encoded.unwrap();
        stream.write_all(&(body.len() as u32).to_be_bytes()).ok()?;
        stream.write_all(&body).ok()?;
    }
}

/// Returns all that the tool prints.
fn list_topics(login: &str, key_id: &str) -> String {
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
    let tls = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![identity.cert.der().clone()], key);
    let (tls, listener) = (Arc::new(tls.unwrap()), TcpListener::bind("127.0.0.1:0").unwrap());
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for socket in listener.incoming() {
            let stream = StreamOwned::new(ServerConnection::new(tls.clone()).unwrap(), socket.unwrap());
            std::thread::spawn(move || serve(stream, address.port()));
        }
    });
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("roots"), identity.cert.pem()).unwrap();
    std::fs::write(
        home.path().join("login"),
        format!("security.protocol=SASL_SSL\n{login}"),
    )
    .unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_kavka"))
        .args([
            "topics",
            "--list",
            "--command-config",
            "login",
            "--bootstrap-server",
        ])
        .arg(address.to_string())
        .current_dir(&home)
        .env_clear()
        .env("HOME", home.path())
        .env("SSL_CERT_FILE", "roots")
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env("AWS_REGION", "eu-west-1")
        .env("AWS_ACCESS_KEY_ID", key_id)
        .env("AWS_SECRET_ACCESS_KEY", "hush")
        .output()
        .unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn both_mechanisms_log_in() {
    for login in [IAM, OAUTH] {
        assert_eq!(list_topics(login, "GOOD"), "orders\n");
    }
}

#[test]
fn login_that_comes_too_soon_is_repeated() {
    assert_eq!(list_topics(IAM, "GOODBUSY"), "orders\n");
    assert!(BUSY_LOGINS.load(Ordering::Relaxed) > 2);
}

#[test]
fn failures_name_their_cause_and_no_secret() {
    for (login, cause) in [
        (IAM.to_owned(), "Access denied"),
        (
            format!("{OAUTH}\nsecurity.protocol=SASL_PLAINTEXT"),
            "needs security.protocol=SASL_SSL",
        ),
        (
            IAM.replace(';', " awsProfileName=\"ops\";"),
            "\"ops\" has no access key",
        ),
        (
            IAM.replace(';', " awsRoleSecretAccessKey=\"hush\";"),
            "option awsRoleSecretAccessKey",
        ),
        (IAM.replace("IAMClient", "Own"), "OwnCallbackHandler"),
    ] {
        let text = list_topics(&login, "BAD");
        let token_start = URL_SAFE_NO_PAD.encode("https:");
        assert!(
            text.contains(cause) && !text.contains("hush") && !text.contains(&token_start),
            "{text}"
        );
    }
}
