//! The security properties with which an operator hardens Java, in the file of `-Djava.security.properties`.
//!
//! Java passes over a file that it cannot read. kavka must not, because the file may exist where Apache Kafka
//! ran and be missing here, and its guards would be lost.

use std::path::Path;

use super::jvm_options::{file_of_property, system_property, variable_of};
use crate::{ConfigError, properties};

const FILE_PROPERTY: &str = "java.security.properties";

/// Returns `None` if the operator has not set the property, so that Java's default would apply.
pub fn security_property(name: &str) -> Result<Option<String>, ConfigError> {
    if system_property(FILE_PROPERTY).is_some_and(|location| location.is_empty()) {
        return Ok(None);
    }
    let Some(path) = file_of_property(FILE_PROPERTY)? else {
        return Ok(None);
    };
    property_in(&path, name).map_err(|error| {
        let variable = variable_of(FILE_PROPERTY).unwrap_or("the JVM's options");
        ConfigError::rule(format!(
            "{error} (-D{FILE_PROPERTY} in {variable} names this file)"
        ))
    })
}

fn property_in(path: &Path, name: &str) -> Result<Option<String>, ConfigError> {
    let properties = properties::read(path)?;
    // Java 24 and later read further files in the place of this key.
    if properties.contains_key("include") {
        return Err(ConfigError::File {
            path: path.to_owned(),
            reason: "kavka does not follow `include`; copy the included lines into the file".to_owned(),
        });
    }
    Ok(properties.get(name).map(|value| value.trim().to_owned()))
}

#[cfg(test)]
mod java_security_test {
    use super::property_in;

    #[test]
    fn property_is_read_or_the_file_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "a=MD5, \\\n    SHA1 \nb=\n# c=1\n").unwrap();
        let values = ["a", "b", "c"].map(|name| property_in(file.path(), name).unwrap());
        assert_eq!(values, [Some("MD5, SHA1".to_owned()), Some(String::new()), None]);
        std::fs::write(&file, "include more.security\n").unwrap();
        assert!(property_in(file.path(), "a").is_err());
        assert!(property_in(&file.path().join("missing"), "a").is_err());
    }
}
