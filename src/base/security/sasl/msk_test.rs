//! Each login here has variables of its own, in which all of Amazon's services are one mock on loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use super::*;

const HOST: &str = "b-1.kafka.abc.c2.kafka.eu-west-1.amazonaws.com";
/// 2023-11-14T22:13:20Z, an hour before the mock's credentials end.
const NOW_MS: i64 = 1_700_000_000_000;
const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "ID"), ("AWS_SECRET_ACCESS_KEY", "secret")];
const JSON: &str = r#"{"AccessKeyId": "LENT", "SecretAccessKey": "s", "Token": "t",
    "Expiration": "2023-11-14T23:13:20Z"}"#;
const XML: &str = "<AccessKeyId>ROLE</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
    <SessionToken>t</SessionToken><Expiration>2023-11-14T23:13:20.000Z</Expiration>";

type Pairs<'a> = &'a [(&'a str, &'a str)];

/// The mock gives each answer of `script` in turn, if the request has the text beside it. Otherwise it
/// refuses, and quotes the request.
fn mock(script: Pairs<'static>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for (expected, answer) in script {
            let (mut stream, mut request) = (BufReader::new(listener.accept().unwrap().0), String::new());
            while stream.read_line(&mut request).unwrap() > 2 {}
            let length = request
                .lines()
                .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            (&mut stream)
                .take(length.unwrap_or(0))
                .read_to_string(&mut request)
                .unwrap();
            let (status, body) = match request.contains(expected) {
                true => (200, (*answer).to_owned()),
                false => (403, format!("<Code>Denied</Code>{request}")),
            };
            let head = format!("HTTP/1.1 {status} X\r\ncontent-length: {}", body.len());
            write!(stream.get_mut(), "{head}\r\n\r\n{body}").unwrap();
        }
    });
    url
}

fn login(options: Pairs, variables: Pairs, script: Pairs<'static>) -> Login {
    let url = mock(script);
    let own = |pairs: Pairs| {
        pairs
            .iter()
            .map(|(key, text)| (key.to_string(), text.replace("$MOCK", &url)))
            .collect()
    };
    let isolation = [
        ("AWS_CONFIG_FILE", "/dev/null"),
        ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "$MOCK"),
        ("AWS_ENDPOINT_URL_STS", "$MOCK"),
    ];
    Login {
        options: own(options),
        variables: own(&[&isolation, variables].concat()),
        last_search: Mutex::default(),
    }
}

/// The decoded token after so many minutes, or the error.
fn outcome(login: &Login, minutes: i64) -> String {
    match login.token(HOST, NOW_MS + minutes * 60_000) {
        Ok(token) => String::from_utf8(URL_SAFE_NO_PAD.decode(token).unwrap()).unwrap(),
        Err(error) => error.to_string(),
    }
}

#[track_caller]
fn assert_has(login: &Login, minutes: i64, part: &str) {
    let text = outcome(login, minutes);
    assert!(text.contains(part), "{text}");
}

/// aws-msk-iam-sasl-signer-python 1.0.2 has made these signatures. It has another user agent, and lists the
/// session's token later, but neither of that is signed.
#[test]
fn token_is_that_of_amazons_signer() {
    for (session, parameter, signature) in [
        (
            "",
            "",
            "779267f1a466a493562e10f6eb3946857b1494ee0485b5661aa160628234f16e",
        ),
        (
            "a/b+c=~",
            "&X-Amz-Security-Token=a%2Fb%2Bc%3D~",
            "82217f5ef1fa54e577efa54b25ff6dc4612a759ef3f24d80c69483538e6d644c",
        ),
    ] {
        let expected = format!(
            "https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect\
             &X-Amz-Algorithm=AWS4-HMAC-SHA256\
             &X-Amz-Credential=ID%2F20231114%2Feu-west-1%2Fkafka-cluster%2Faws4_request\
             &X-Amz-Date=20231114T221320Z&X-Amz-Expires=900{parameter}&X-Amz-SignedHeaders=host\
             &X-Amz-Signature={signature}&User-Agent=kavka%2F{}",
            env!("CARGO_PKG_VERSION")
        );
        let variables = [KEYS[0], KEYS[1], ("AWS_SESSION_TOKEN", session)];
        assert_eq!(outcome(&login(&[], &variables, &[]), 0), expected);
    }
}

#[test]
fn region_of_the_host_comes_before_that_of_the_variable() {
    let named = login(&[], &[("AWS_REGION", "us-east-2")], &[]);
    for (host, region) in [
        (HOST, "eu-west-1"),
        (
            "boot-a.c1.kafka-serverless.cn-north-1.amazonaws.com.cn",
            "cn-north-1",
        ),
        ("kafka.example.com", "us-east-2"),
    ] {
        assert_eq!(named.region(host).unwrap(), region);
    }
    assert_eq!(login(&[], &[], &[]).region("kafka.a/b.amazonaws.com"), None);
}

#[test]
fn credentials_are_renewed_and_outlast_a_failed_renewal() {
    const NEXT: &str = r#"{"AccessKeyId":"NEXT","SecretAccessKey":"s","Expiration":"2023-11-15T09:00:00Z"}"#;
    let variables = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "$MOCK"),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "pass"),
    ];
    let login = login(
        &[],
        &variables,
        &[("authorization: pass", JSON), ("", ""), ("", ""), ("", NEXT)],
    );
    assert_has(&login, 0, "=LENT");
    assert_has(&login, 29, "Date=20231114T224220Z");
    assert_has(&login, 31, "=LENT");
    assert_has(&login, 61, "answered without credentials");
    assert_has(&login, 62, "=NEXT");
}

#[test]
fn instance_lends_its_role_unless_that_is_forbidden() {
    let script = &[
        ("PUT /latest/api/token", "pass"),
        ("metadata-token: pass", "worker"),
        ("security-credentials/worker ", JSON),
    ];
    assert_has(&login(&[], &[], script), 0, "=LENT");
    assert_has(
        &login(&[], &[("AWS_EC2_METADATA_DISABLED", "true")], script),
        0,
        "forbids",
    );
}

#[test]
fn roles_are_assumed_and_a_refusal_shows_only_its_code() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "jwt\n").unwrap();
    let variables = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", file.path().to_str().unwrap()),
        ("AWS_ROLE_ARN", "arn:pod"),
    ];
    assert_has(
        &login(&[], &variables, &[("WebIdentityToken=jwt", XML)]),
        0,
        "=ROLE",
    );
    let role = [("awsRoleArn", "arn:other")];
    assert_has(&login(&role, &KEYS, &[("RoleArn=arn%3Aother", XML)]), 0, "=ROLE");
    assert_eq!(
        outcome(&login(&role, &KEYS, &[("never", "")]), 0),
        "there are no credentials for AWS: Amazon's token service answered with the status 403 and the \
         code \"Denied\""
    );
}

#[test]
fn named_profile_is_read_again_and_gives_way_to_no_other_identity() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let variables = [
        KEYS[0],
        KEYS[1],
        ("AWS_SHARED_CREDENTIALS_FILE", file.path().to_str().unwrap()),
    ];
    let login = login(&[("awsProfileName", "ops")], &variables, &[]);
    for (minutes, lines, part) in [
        (0, "aws_access_key_id = ONE\naws_secret_access_key = s", "=ONE"),
        (1, "aws_access_key_id = TWO\naws_secret_access_key = s", "=TWO"),
        (2, "sso_session = work", "cannot use the sso_session"),
        (3, "", "has no access key"),
    ] {
        std::fs::write(&file, format!("[ops]\n{lines}")).unwrap();
        assert_has(&login, minutes, part);
    }
}
