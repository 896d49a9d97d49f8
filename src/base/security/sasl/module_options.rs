//! What OAUTHBEARER and GSSAPI share in reading their configuration: one login module, and keys that name one
//! of Apache Kafka's own classes.

use std::path::PathBuf;

use super::mechanism::LoginModule;
use kavka_config::{ConfigError, ListenerSettings};

pub(super) struct ModuleOptions<'a> {
    pub module: &'a LoginModule,
    listener_name: &'a str,
}

impl<'a> ModuleOptions<'a> {
    /// Finds the module of a mechanism. A JAAS file may list those of other mechanisms beside it.
    pub fn find(
        settings: &ListenerSettings<'a>,
        modules: &'a [LoginModule],
        class: &str,
    ) -> Result<Self, ConfigError> {
        let listener_name = settings.listener_name();
        let module = modules.iter().find(|module| module.class == class).ok_or_else(|| {
            let found: Vec<&str> = modules.iter().map(|module| module.class.as_str()).collect();
            ConfigError::rule(format!(
                "The JAAS configuration of listener {listener_name} needs the login module {class}, but it \
                 has only [{}]",
                found.join(", ")
            ))
        })?;
        Ok(Self {
            module,
            listener_name,
        })
    }

    /// A blank option counts as absent.
    pub fn text(&self, name: &str) -> Option<&'a str> {
        Some(self.module.options.get(name)?.trim()).filter(|text| !text.is_empty())
    }

    pub fn is_true(&self, name: &str) -> bool {
        self.text(name)
            .is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    pub fn number(&self, name: &str, default: i64) -> Result<i64, ConfigError> {
        let number = self.text(name).map_or(Some(default), |text| text.parse().ok());
        number
            .filter(|number| *number >= 0)
            .ok_or_else(|| self.error(name, "must be a whole number that is not negative"))
    }

    /// Returns the options whose names begin with `prefix`, without it.
    pub fn with_prefix(&self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let options = self.module.options.iter();
        options.filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }

    pub fn error(&self, name: &str, complaint: &str) -> ConfigError {
        ConfigError::rule(format!(
            "The JAAS option {name} of listener {} {complaint}",
            self.listener_name
        ))
    }
}

/// A blank value counts as absent.
pub(super) fn non_blank<'a>(settings: &ListenerSettings<'a>, key: &str) -> Option<&'a str> {
    settings.text(key).filter(|text| !text.is_empty())
}

/// Returns which of `known` the key names, if it is set. `known` leaves out Kafka's security package.
pub(super) fn built_in_class(
    settings: &ListenerSettings,
    key: &str,
    known: &[&'static str],
) -> Result<Option<&'static str>, ConfigError> {
    const PACKAGE: &str = "org.apache.kafka.common.security.";
    let Some(class) = non_blank(settings, key) else {
        return Ok(None);
    };
    // Kafka 3 also had the OAuth handlers in a package of their own.
    let current = class.replace(".oauthbearer.secured.", ".oauthbearer.");
    match known
        .iter()
        .find(|name| current.strip_prefix(PACKAGE) == Some(**name))
    {
        Some(name) => Ok(Some(*name)),
        None => {
            let names: Vec<String> = known.iter().map(|name| format!("{PACKAGE}{name}")).collect();
            let advice = format!("kavka cannot run this Java class; use {}", names.join(" or "));
            Err(ConfigError::invalid(&settings.name_in_force(key), class, advice))
        }
    }
}

/// Returns `/a/b` for `file:/a/b`, `file:///a/b` or `file://host/a/b`. Like Kafka, it does not decode percent
/// signs.
pub(super) fn path_of_file_url(url: &str) -> Option<PathBuf> {
    let (scheme, rest) = url.split_once(':')?;
    let path = match rest.strip_prefix("//") {
        Some(with_host) => &with_host[with_host.find('/')?..],
        None => rest,
    };
    scheme.eq_ignore_ascii_case("file").then(|| path.into())
}
