use std::sync::{Arc, Mutex};

use super::*;
use crate::Principal;
use crate::sasl::mechanism::{ClientMechanism, ServerMechanism, ServerStep};
use crate::sasl::password::PasswordLogin;

const NAME: &str = "writer=2C,1";

struct OneUser(Mutex<Option<Arc<ScramCredential>>>);

impl CredentialStore for OneUser {
    fn user(&self, _: ScramMechanism, name: &str) -> Option<Arc<ScramCredential>> {
        self.0.lock().unwrap().clone().filter(|_| name == NAME)
    }

    fn token(&self, _: ScramMechanism, _: &str) -> Option<ScramIdentity> {
        None
    }
}

fn server(mechanism: ScramMechanism, salt: &[u8], iterations: i32) -> ScramServer {
    let credential = mechanism.credential(
        &mechanism.salted_password("secret", salt, iterations),
        salt,
        iterations,
    );
    ScramServer::new(
        mechanism,
        Arc::new(OneUser(Some(Arc::new(credential)).into())),
        || Ok("server".to_owned()),
    )
}

fn client(mechanism: ScramMechanism, password: &str) -> ScramClient {
    let login = PasswordLogin {
        username: NAME.to_owned(),
        password: password.to_owned(),
        is_token: false,
    };
    ScramClient::new(mechanism, login, || Ok("client".to_owned()))
}

/// `network` sees each message on its way.
fn log_in(
    client: &ScramClient,
    server: &ScramServer,
    mut network: impl FnMut(&mut [u8]),
) -> Result<Option<Principal>, SaslError> {
    let (mut client, mut server) = (client.start("host"), server.start());
    let (mut challenge, mut accepted) = (Vec::new(), None);
    while let Some(mut token) = client.step(&challenge, 0)? {
        network(&mut token);
        (challenge, accepted) = match server.step(&token, 0)? {
            ServerStep::Challenge(token) => (token, None),
            ServerStep::Done { token, principal, .. } => (token, Some(principal)),
        };
        network(&mut challenge);
    }
    Ok(accepted)
}

#[test]
fn only_the_right_password_logs_in_also_after_the_salt_has_changed() {
    for mechanism in ScramMechanism::ALL {
        let (right, wrong) = (client(mechanism, "secret"), client(mechanism, "wrong"));
        for (salt, iterations) in [(b"one", 4096), (b"two", 4096), (b"two", 4097)] {
            let server = server(mechanism, salt, iterations);
            assert_eq!(log_in(&right, &server, |_| {}), Ok(Some(Principal::user(NAME))));
            assert_eq!(
                log_in(&wrong, &server, |_| {}),
                Err(invalid(format!("the password of User:{NAME} is wrong")))
            );
        }
    }
}

#[test]
fn any_changed_byte_of_any_message_fails_the_login() {
    let mechanism = ScramMechanism::Sha256;
    let (client, server) = (client(mechanism, "secret"), server(mechanism, b"one", 4096));
    let mut total = 0;
    log_in(&client, &server, |message| total += message.len()).unwrap();
    for changed in 0..total {
        let mut positions = 0..;
        let result = log_in(&client, &server, |message| {
            for (byte, position) in message.iter_mut().zip(&mut positions) {
                *byte ^= u8::from(position == changed);
            }
        });
        assert!(result.is_err(), "byte {changed}");
    }
}

#[test]
fn half_done_login_fails_if_the_password_is_deleted_or_changed() {
    let mechanism = ScramMechanism::Sha256;
    let credential = |password| {
        Arc::new(mechanism.credential(&mechanism.salted_password(password, b"one", 4096), b"one", 4096))
    };
    let succeeds = [Some("secret"), Some("new"), None].map(|later| {
        let store = Arc::new(OneUser(Some(credential("secret")).into()));
        let server = ScramServer::new(mechanism, store.clone(), || Ok("server".to_owned()));
        let revoke = |message: &mut [u8]| {
            if message.starts_with(b"c=") {
                *store.0.lock().unwrap() = later.map(credential);
            }
        };
        log_in(&client(mechanism, "secret"), &server, revoke).is_ok()
    });
    assert_eq!(succeeds, [true, false, false]);
}
