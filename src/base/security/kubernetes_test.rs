use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, mpsc};

use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::*;
use crate::tls::crypto_provider;

const SECRET: &str = r#"{"kind":"Secret","data":{"a.key":"aHVzaA=="}}"#;
const LONG: Duration = Duration::from_secs(60);

enum Answer {
    Whole(u16, String),
    Silence,
    /// A body that never ends, and comes slowly.
    Drip,
}

/// Returns a client of a server that gives these answers, and the heads of the requests that it has got.
fn server(
    host: &str,
    is_trusted: bool,
    timeout: Duration,
    answers: Vec<Answer>,
) -> (ApiServer, mpsc::Receiver<String>) {
    let [own, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed([host.to_owned()]).unwrap());
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(folder.path().join(name), text).unwrap();
        Some(folder.path().join(name).display().to_string())
    };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let variable = |name: &str| match name {
        "KUBERNETES_SERVICE_HOST" => Some("127.0.0.1".to_owned()),
        "KUBERNETES_SERVICE_PORT" => Some(listener.local_addr().unwrap().port().to_string()),
        "KUBERNETES_CERTS_CA_FILE" => file("ca", &if is_trusted { &own } else { &other }.cert.pem()),
        "KUBERNETES_AUTH_SERVICEACCOUNT_TOKEN" => file("token", "the-token\n"),
        _ => Some("own".to_owned()),
    };
    let client = ApiServer::of_pod(&variable, timeout).unwrap();
    let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let builder = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
    let builder = builder
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let config = Arc::new(
        builder
            .with_single_cert(vec![own.cert.der().clone()], key)
            .unwrap(),
    );
    let (heads, received) = mpsc::channel();
    std::thread::spawn(move || {
        for (answer, stream) in answers.into_iter().zip(listener.incoming()) {
            let mut stream =
                StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), stream.unwrap());
            let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
            let _ = heads.send(Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n"));
            let head = |status: u16, length: usize| {
                format!("HTTP/1.1 {status} X\r\nLocation: /other\r\nContent-Length: {length}\r\n\r\n")
            };
            match answer {
                Answer::Whole(status, body) => {
                    drop(stream.write_all((head(status, body.len()) + &body).as_bytes()))
                }
                Answer::Silence => drop(stream.read(&mut [0])),
                Answer::Drip => {
                    let _ = stream.write_all(head(200, 1 << 20).as_bytes());
                    while stream.write_all(b" ").and_then(|()| stream.flush()).is_ok() {
                        std::thread::sleep(Duration::from_millis(20));
                    }
                }
            }
        }
    });
    (client, received)
}

fn name(path: &str) -> SecretName {
    SecretName::parse(path).unwrap()
}

#[test]
fn secret_is_read_with_the_token_also_after_a_failure_of_the_server() {
    let answers = [503, 200, 200].map(|status| Answer::Whole(status, SECRET.to_owned()));
    let (client, heads) = server("127.0.0.1", true, LONG, answers.into());
    for path in ["kafka/a", "b"] {
        assert_eq!(client.read(&name(path), LONG).unwrap()["a.key"], "hush");
    }
    for path in ["kafka/secrets/a", "kafka/secrets/a", "own/secrets/b"] {
        let head = heads.recv().unwrap();
        assert!(
            head.starts_with(&format!("GET /api/v1/namespaces/{path} ")),
            "{head}"
        );
        assert!(
            head.lines()
                .any(|line| line.eq_ignore_ascii_case("authorization: Bearer the-token"))
        );
    }
}

#[test]
fn refusal_or_bad_answer_is_final_and_is_not_quoted() {
    for (status, body, expected) in [
        (404, "hush".to_owned(), "it does not exist"),
        (
            403,
            "hush".to_owned(),
            "the pod's service account may not get it (status 403)",
        ),
        (
            302,
            "hush".to_owned(),
            "the API server answers with the status 302",
        ),
        (200, "hush".to_owned(), "the answer is not a Secret"),
        (
            200,
            SECRET.replace("aHVzaA==", "hush!"),
            "the answer is not a Secret",
        ),
        (
            200,
            " ".repeat(5 << 20),
            "the answer is longer than 4194304 bytes",
        ),
    ] {
        let (client, _) = server("127.0.0.1", true, LONG, vec![Answer::Whole(status, body)]);
        assert_eq!(client.read(&name("a"), LONG).unwrap_err().to_string(), expected);
    }
}

#[test]
fn server_that_stalls_is_given_up() {
    for answer in [Answer::Silence, Answer::Drip] {
        let (client, _) = server("127.0.0.1", true, Duration::from_millis(300), vec![answer]);
        let error = client.read(&name("a"), Duration::ZERO).unwrap_err();
        assert!(
            error.is_transient() && error.to_string().contains("timeout"),
            "{error}"
        );
    }
}

#[test]
fn server_of_another_authority_or_name_gets_no_token() {
    for (host, is_trusted) in [("127.0.0.1", false), ("other", true)] {
        let (client, heads) = server(
            host,
            is_trusted,
            LONG,
            vec![Answer::Whole(200, SECRET.to_owned())],
        );
        let error = client.read(&name("a"), Duration::ZERO).unwrap_err();
        assert!(error.to_string().contains("certificate"), "{error}");
        assert_eq!(heads.recv().unwrap(), "");
    }
}
