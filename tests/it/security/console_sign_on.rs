//! The console's single sign-on, with a provider that can also answer wrongly.
//! compat-tests/operations/console has a real provider and a browser.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use kavka_security::sasl::oauthbearer::jwt::{encode, signing_input};
use rcgen::{KeyPair, SigningKey};
use serde_json::{Value, json};

use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;
use crate::support::tool;

type Form = BTreeMap<String, String>;

#[derive(Default)]
struct Script {
    /// The status and the document at each path.
    answers: BTreeMap<&'static str, (u16, Value)>,
    posted: Vec<Form>,
}

fn serve(mut stream: TcpStream, script: &Mutex<Script>) {
    let mut reader = BufReader::new(&stream);
    let lines = reader.by_ref().lines().map(Result::unwrap);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).unwrap();
    let mut script = script.lock().unwrap();
    script.posted.extend(length.map(|_| form_of(&body)));
    let (status, document) = &script.answers[head[0].split(' ').nth(1).unwrap()];
    let response = format!("HTTP/1.1 {status} Status\r\nConnection: close\r\n\r\n{document}");
    stream.write_all(response.as_bytes()).unwrap();
}

fn form_of(encoded: &[u8]) -> Form {
    form_urlencoded::parse(encoded).into_owned().collect()
}

fn with(mut object: Value, changes: &Value) -> Value {
    object
        .as_object_mut()
        .unwrap()
        .extend(changes.as_object().unwrap().clone());
    object
}

fn last_header<'a>(response: &'a str, name: &str) -> &'a str {
    let line = response.lines().rev().find_map(|line| line.strip_prefix(name));
    line.expect(response)[2..].split(';').next().unwrap()
}

#[track_caller]
fn assert_refused(response: &str, words: &str) {
    let is_refused = !response.starts_with("HTTP/1.1 200") && !response.contains("Set-Cookie");
    assert!(is_refused && response.contains(words), "{words}: {response}");
}

/// Each JWT begins with `{"a` in Base64.
#[track_caller]
fn assert_no_secret(text: &str) {
    let leak = text
        .lines()
        .find(|line| line.contains("eyJh") || line.contains("hush-"));
    assert_eq!(leak, None);
}

const DISCOVERY: &str = "/.well-known/openid-configuration";

/// A provider, and a node that takes the principal from the claim `login`.
struct Company {
    node: Node,
    issuer: String,
    key: KeyPair,
    script: Arc<Mutex<Script>>,
    console: String,
    _ports: [Port; 2],
}

impl Company {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let (key, keys_url) = (
            KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap(),
            format!("{issuer}/keys"),
        );
        let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": encode(key.public_key_raw())}]});
        let discovery = json!({
            "issuer": issuer, "jwks_uri": keys_url,
            "authorization_endpoint": format!("{issuer}/login"), "token_endpoint": format!("{issuer}/token"),
        });
        let script = Arc::new(Mutex::new(Script::default()));
        script.lock().unwrap().answers = [(DISCOVERY, (200, discovery)), ("/keys", (200, keys))].into();
        let served = script.clone();
        std::thread::spawn(move || {
            listener
                .incoming()
                .for_each(|stream| serve(stream.unwrap(), &served))
        });

        let ports = [Port::free(), Port::free()];
        let [console, users] = ports
            .each_ref()
            .map(|port| format!("127.0.0.1:{}", port.number()));
        let mut node = Node::new(vec!["env".into(), "KAVKA_LOG=trace".into()], &[]);
        let advertised = format!("PLAINTEXT://{},USERS://{users}", node.address());
        let listeners = format!("{advertised},CONTROLLER://{}", node.controller_address());
        let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT";
        let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;";
        node.configure(&[
            ("listeners", &listeners),
            ("advertised.listeners", &advertised),
            ("listener.security.protocol.map", protocols),
            ("listener.name.users.oauthbearer.sasl.jaas.config", module),
            ("sasl.enabled.mechanisms", "OAUTHBEARER"),
            ("sasl.oauthbearer.jwks.endpoint.url", &keys_url),
            ("sasl.oauthbearer.expected.issuer", &issuer),
            ("sasl.oauthbearer.expected.audience", "kafka"),
            ("sasl.oauthbearer.sub.claim.name", "login"),
            (
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            ),
            ("super.users", "User:ANONYMOUS"),
            ("kavka.console.listener", &console),
            ("kavka.console.oidc.issuer.url", &issuer),
            ("kavka.console.oidc.client.id", "console"),
            ("kavka.console.oidc.client.secret", "hush-client"),
        ]);
        node.start_again();
        let company = Self {
            node,
            issuer,
            key,
            script,
            console,
            _ports: ports,
        };
        wait_until("the console serves", || {
            company.get("", "").contains("Log in with")
        });
        company
    }

    fn get(&self, page: &str, cookie: &str) -> String {
        let mut stream = TcpStream::connect(&self.console).unwrap();
        let request = format!(
            "GET /{page} HTTP/1.1\r\nHost: localhost\r\nCookie: {cookie}\r\nConnection: close\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).unwrap();
        let response = std::io::read_to_string(stream).unwrap();
        assert_no_secret(&response);
        response
    }

    fn token(&self, changes: &Value) -> String {
        let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
        let claims = json!({"iss": self.issuer, "aud": "kafka", "sub": "17", "login": "ada", "iat": now, "exp": now + 600});
        let input = signing_input(&json!({"alg": "EdDSA"}), &with(claims, changes));
        format!("{input}.{}", encode(self.key.sign(input.as_bytes()).unwrap()))
    }

    fn answer(&self, path: &'static str, status: u16, document: Value) {
        self.script
            .lock()
            .unwrap()
            .answers
            .insert(path, (status, document));
    }

    /// The values of this field in all requests for tokens.
    fn posted(&self, field: &str) -> Vec<String> {
        let script = self.script.lock().unwrap();
        Vec::from_iter(script.posted.iter().filter_map(|form| form.get(field).cloned()))
    }

    /// Returns the cookie, and the query with which the browser goes to the provider.
    fn begin(&self) -> (String, Form) {
        let response = self.get("oidc-login?to=topic&name=a%3Bb", "");
        let (_, query) = last_header(&response, "Location").split_once('?').unwrap();
        (
            last_header(&response, "Set-Cookie").to_owned(),
            form_of(query.as_bytes()),
        )
    }

    /// The arguments change the claims of the ID token, and the fields of the provider's answer.
    fn log_in(&self, claims: &Value, fields: &Value) -> String {
        let (cookie, query) = self.begin();
        let id_token = self.token(&with(json!({"aud": "console", "nonce": query["nonce"]}), claims));
        let tokens =
            json!({"id_token": id_token, "access_token": self.token(&json!({})), "refresh_token": "hush-1"});
        self.answer("/token", 200, with(tokens, fields));
        self.get(
            &format!("oidc-callback?code=hush-code&state={}", query["state"]),
            &cookie,
        )
    }

    fn session(&self, fields: &Value) -> String {
        last_header(&self.log_in(&json!({}), fields), "Set-Cookie").to_owned()
    }

    fn is_in(&self, cookie: &str) -> bool {
        self.get("topics", cookie).starts_with("HTTP/1.1 200")
    }
}

#[test]
fn user_acts_as_the_principal_that_the_broker_makes_of_the_access_token() {
    let company = Company::start();
    for line in [
        "topics --create --topic orders",
        "topics --create --topic salaries",
        "acls --add --allow-principal User:ada --operation Read --topic orders",
    ] {
        tool::run(company.node.address(), line);
    }
    // The request names another host, which must not matter.
    assert_eq!(
        company.begin().1["redirect_uri"],
        format!("http://{}/oidc-callback", company.console)
    );
    let response = company.log_in(&json!({"login": "ANONYMOUS", "sub": "ANONYMOUS"}), &json!({}));
    assert!(response.contains("0; url=./topic?name=a%3Bb"), "{response}");
    let topics = || company.get("topics", last_header(&response, "Set-Cookie"));
    wait_until("the ACL applies", || topics().contains("orders"));
    assert!(topics().contains(">ada<") && !topics().contains("salaries"));
    assert!(company.posted("refresh_token").is_empty());
    assert!(company.node.output().contains("DEBUG"));
    assert_no_secret(&company.node.output());
}

#[test]
fn answer_that_is_not_for_this_login_lets_nobody_in() {
    let (company, same) = (Company::start(), json!({}));
    let (_, discovery) = company.script.lock().unwrap().answers[DISCOVERY].clone();
    company.answer(DISCOVERY, 200, json!({"issuer": "other"}));
    assert_refused(&company.get("oidc-login", ""), "calls itself");
    company.answer(DISCOVERY, 200, discovery);
    let ((own, query), (other, _)) = (company.begin(), company.begin());
    let state = query["state"].as_str();
    for (state, cookie) in [(state, ""), (state, &other), ("", &own), (&query["nonce"], &own)] {
        assert_refused(
            &company.get(&format!("oidc-callback?code=a&state={state}"), cookie),
            "Try again",
        );
    }
    let denial = format!("oidc-callback?error=access_denied&state={state}");
    assert_refused(&company.get(&denial, &own), "access_denied");
    assert!(company.posted("code").is_empty() && !company.is_in(&own));
    for (claims, words) in [
        (json!({"nonce": query["nonce"]}), "claim nonce"),
        (json!({"nonce": null}), "claim nonce"),
        (json!({"iss": "other"}), "claim iss"),
        (json!({"aud": "other"}), "claim aud"),
        (json!({"aud": ["console", "other"]}), "claim azp"),
        (json!({"azp": "other"}), "claim azp"),
        (json!({"sub": ""}), "claim sub"),
        (json!({"exp": null}), "claim exp"),
        (json!({"exp": 1}), "has expired"),
        (json!({"nbf": 1e12}), "not valid yet"),
    ] {
        assert_refused(&company.log_in(&claims, &same), words);
    }
    let forged = |algorithm| signing_input(&json!({"alg": algorithm}), &same) + ".";
    for (fields, words) in [
        (json!({"id_token": forged("none")}), "not signed"),
        (json!({"id_token": forged("EdDSA")}), "signature is wrong"),
        (json!({"id_token": null}), "no usable id_token"),
        (json!({"access_token": "hush-opaque"}), "The brokers refused"),
        (json!({"error": "hush-code is wrong"}), "error unknown"),
    ] {
        assert_refused(&company.log_in(&same, &fields), words);
    }
    // The discovery is remembered, so that a stranger cannot have it asked for again and again.
    company.answer(DISCOVERY, 503, json!({}));
    company.begin();
    let from_elsewhere = "none\r\nSec-Fetch-Site: cross-site\r\nSec-Fetch-Dest: document";
    assert_refused(&company.get("oidc-login", from_elsewhere), "Log in with");
    assert_no_secret(&company.node.output());
}

#[test]
fn session_lasts_as_long_as_its_token_can_be_renewed() {
    let (company, expired) = (Company::start(), json!({"expires_in": 0}));
    let renewed = |claims| json!({"access_token": company.token(&claims), "refresh_token": "hush-2"});
    let cookie = company.session(&expired);
    company.answer("/token", 200, with(renewed(json!({})), &expired));
    assert!(company.is_in(&cookie));
    company.answer("/token", 200, renewed(json!({})));
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| assert!(company.is_in(&cookie)));
        }
    });
    assert_eq!(company.posted("refresh_token"), ["hush-1", "hush-2"]);

    for (fields, status, document) in [
        (json!({}), 400, json!({"error": "invalid_grant"})),
        (json!({}), 503, json!({})),
        (json!({}), 200, renewed(json!({"login": "bob"}))),
        (json!({}), 200, renewed(json!({"aud": "other"}))),
        (json!({"refresh_token": null}), 200, renewed(json!({}))),
    ] {
        let cookie = company.session(&with(fields, &expired));
        company.answer("/token", status, document);
        assert_refused(&company.get("topics", &cookie), "could not be renewed");
        company.answer("/token", 200, renewed(json!({})));
        assert!(!company.is_in(&cookie));
    }
    assert_no_secret(&company.node.output());
}

#[test]
fn outage_of_the_provider_ends_no_session_whose_token_is_valid() {
    let company = Company::start();
    let cookie = company.session(&json!({"expires_in": "8"}));
    company.answer("/token", 503, json!({}));
    wait_until("a renewal has failed", || {
        assert!(company.is_in(&cookie));
        !company.posted("refresh_token").is_empty()
    });
    assert!(company.is_in(&cookie));
    assert_eq!(company.posted("refresh_token").len(), 1);
}
