//! PLAIN (RFC 4616). The users are the `user_<name>` options of the login module. Pure.

use std::collections::HashMap;
use std::sync::Arc;

use super::jaas::PLAIN_MODULE;
use super::mechanism::{
    ClientExchange, ClientMechanism, LoginModule, SaslError, ServerExchange, ServerMechanism, ServerStep,
};
use super::password::{PasswordLogin, check_authorization_id, secrets_are_equal};
use crate::Principal;
use kavka_protocol::java_text;

#[derive(Clone)]
pub(super) struct PlainServer {
    passwords: Arc<HashMap<String, String>>,
}

impl PlainServer {
    pub fn new(modules: &[LoginModule]) -> Self {
        // The order is reversed so that the first module with a user wins.
        let passwords = modules
            .iter()
            .rev()
            .filter(|module| module.class == PLAIN_MODULE)
            .flat_map(|module| &module.options)
            .filter_map(|(name, password)| Some((name.strip_prefix("user_")?.to_owned(), password.clone())));
        Self {
            passwords: Arc::new(passwords.collect()),
        }
    }
}

impl ServerMechanism for PlainServer {
    fn start(&self) -> Box<dyn ServerExchange> {
        Box::new(self.clone())
    }
}

impl ServerExchange for PlainServer {
    fn step(&mut self, token: &[u8], _: i64) -> Result<ServerStep, SaslError> {
        let text = java_text::decode(token);
        // A fourth part takes any surplus, so that a message with too many parts is refused.
        let parts: Vec<&str> = text.splitn(4, '\0').collect();
        let [authorization_id, username, password] = parts[..] else {
            return Err(SaslError::Refused(format!(
                "Invalid SASL/PLAIN response: expected 3 tokens, got {}",
                parts.len()
            )));
        };
        let refused = |reason| Err(SaslError::Refused(format!("Authentication failed: {reason}")));
        if username.is_empty() {
            return refused("username not specified");
        }
        if password.is_empty() {
            return refused("password not specified");
        }
        // An unknown user costs the same comparison, which fails because the password is not empty.
        let expected = self.passwords.get(username).map_or("", String::as_str);
        if !secrets_are_equal(password.as_bytes(), expected.as_bytes()) {
            return refused("Invalid username or password");
        }
        check_authorization_id(authorization_id, username)?;
        Ok(ServerStep::Done {
            token: Vec::new(),
            principal: Principal::user(username.to_owned()),
            expires_ms: None,
        })
    }
}

#[derive(Clone)]
pub(super) struct PlainClient {
    unsent: Option<PasswordLogin>,
}

impl PlainClient {
    pub fn new(login: PasswordLogin) -> Self {
        Self { unsent: Some(login) }
    }
}

impl ClientMechanism for PlainClient {
    fn start(&self, _: &str) -> Box<dyn ClientExchange> {
        Box::new(self.clone())
    }
}

impl ClientExchange for PlainClient {
    fn step(&mut self, _: &[u8], _: i64) -> Result<Option<Vec<u8>>, SaslError> {
        let Some(login) = self.unsent.take() else {
            return Ok(None);
        };
        login.check_complete()?;
        Ok(Some(
            format!("\0{}\0{}", login.username, login.password).into_bytes(),
        ))
    }
}
