//! The settings of the authorizer. Pure.
//!
//! Kafka hands `super.users` and `allow.everyone.if.no.acl.found` to its authorizer as text, so they are not
//! in the table of keys. The settings of this module are read once, when the node starts.

use super::{ConfigError, KafkaConfig};

pub const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
pub(super) const CLASS_NAME: &str = "authorizer.class.name";
const SUPER_USERS: &str = "super.users";
pub(super) const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

/// The keys that only an authorizer reads.
pub const KEYS: [&str; 2] = [SUPER_USERS, ALLOW_EVERYONE];

fn text<'a>(config: &'a KafkaConfig, key: &str) -> &'a str {
    config.file_properties().get(key).map_or("", |text| text.trim())
}

pub fn is_enabled(config: &KafkaConfig) -> bool {
    !text(config, CLASS_NAME).is_empty()
}

/// As in Java, every text but `true` is false.
pub fn allows_everyone_if_no_acl_found(config: &KafkaConfig) -> bool {
    text(config, ALLOW_EVERYONE).eq_ignore_ascii_case("true")
}

/// Semicolons separate the principals, because the name in a certificate has commas.
fn super_user_entries(config: &KafkaConfig) -> impl Iterator<Item = &str> {
    text(config, SUPER_USERS)
        .split(';')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
}

/// Returns the type and the name of each super user.
pub fn super_users(config: &KafkaConfig) -> Vec<(String, String)> {
    let principals = super_user_entries(config).filter_map(|entry| entry.split_once(':'));
    principals
        .map(|(principal_type, name)| (principal_type.to_owned(), name.to_owned()))
        .collect()
}

/// True if this controller listener opens before the node has loaded the ACLs. If there is an authorizer and
/// `early.start.listeners` is set, only the listed ones open early. Otherwise all controller listeners do.
pub fn starts_early(config: &KafkaConfig, listener_name: &str) -> bool {
    match config.get::<Option<Vec<String>>>("early.start.listeners") {
        Ok(Some(early)) if is_enabled(config) => {
            early.iter().any(|name| name.to_uppercase() == listener_name)
        }
        _ => true,
    }
}

pub(super) fn check(config: &KafkaConfig) -> Result<(), ConfigError> {
    match text(config, CLASS_NAME) {
        "" => Ok(()),
        STANDARD_AUTHORIZER => match super_user_entries(config).find(|entry| !entry.contains(':')) {
            Some(entry) => Err(ConfigError::invalid(
                SUPER_USERS,
                entry,
                "a principal has a type and a name, as in User:admin, and semicolons separate principals",
            )),
            None => Ok(()),
        },
        class => Err(ConfigError::invalid(
            CLASS_NAME,
            class,
            format!("kavka cannot run Java classes; use {STANDARD_AUTHORIZER} and kafka-acls.sh"),
        )),
    }
}

pub(super) fn warnings(config: &KafkaConfig) -> Vec<String> {
    if !is_enabled(config) {
        let set = KEYS.into_iter().filter(|key| !text(config, key).is_empty());
        return set
            .map(|key| format!("{key} has no effect: without {CLASS_NAME} every request is allowed."))
            .collect();
    }
    // A second `User:` in one entry shows that the list was not separated by semicolons.
    super_user_entries(config)
        .filter(|entry| !entry.starts_with("User:") || entry.matches("User:").count() > 1)
        .map(|entry| {
            format!(
                "No client has the principal {entry} of {SUPER_USERS}. Write it as User:admin;User:broker."
            )
        })
        .collect()
}

#[cfg(test)]
mod authorizer_config_test {
    use super::*;

    fn load(class: &str, super_users: &str) -> Result<KafkaConfig, ConfigError> {
        KafkaConfig::development_with(&[(CLASS_NAME, class), (SUPER_USERS, super_users)])
    }

    #[test]
    fn other_class_and_principal_without_type_are_refused() {
        let refusal = load("kafka.security.authorizer.AclAuthorizer", "")
            .unwrap_err()
            .to_string();
        assert!(
            refusal.contains("AclAuthorizer") && refusal.contains(STANDARD_AUTHORIZER),
            "{refusal}"
        );
        let refusal = load(STANDARD_AUTHORIZER, "User:admin;broker")
            .unwrap_err()
            .to_string();
        assert!(
            refusal.contains("broker for configuration super.users"),
            "{refusal}"
        );
    }

    #[test]
    fn super_users_without_effect_are_named_in_a_warning() {
        let count = |class, super_users| warnings(&load(class, super_users).unwrap()).len();
        assert_eq!(count(STANDARD_AUTHORIZER, "User:CN=a,O=b; User:admin;"), 0);
        assert_eq!(count(STANDARD_AUTHORIZER, "User:admin,User:broker"), 1);
        assert_eq!(count(STANDARD_AUTHORIZER, "user:admin"), 1);
        assert_eq!(count("", "User:admin"), 1);
    }
}
