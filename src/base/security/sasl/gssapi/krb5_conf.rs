//! Hands Java's `-Djava.security.krb5.conf` to MIT's library, which takes the path only from the environment.

use std::env;
use std::os::unix::process::CommandExt;
use std::process::Command;

use kavka_config::ConfigError;
use kavka_config::java::jvm_options::system_property;

const PROPERTY: &str = "java.security.krb5.conf";
const VARIABLE: &str = "KRB5_CONFIG";

/// Replaces the process with one that has the variable, because a program cannot safely change its own
/// environment. It returns if there is no need, or if that fails, which the first use of GSSAPI then reports.
pub fn restart_with_java_krb5_conf() {
    if let Some(path) = system_property(PROPERTY).filter(|path| !is_in_force(path))
        && let Ok(program) = env::current_exe()
    {
        let mut arguments = env::args_os();
        // The name of a link such as `kafka-topics.sh` says which tool runs.
        let _ = Command::new(program)
            .arg0(arguments.next().unwrap_or_default())
            .args(arguments)
            .env(VARIABLE, path)
            .exec();
    }
}

pub(super) fn check() -> Result<(), ConfigError> {
    let Some(path) = system_property(PROPERTY) else {
        return Ok(());
    };
    if !is_in_force(&path) {
        return Err(ConfigError::rule(format!(
            "The node cannot apply -D{PROPERTY}; set {VARIABLE}={path}"
        )));
    }
    // The library passes over a file that it cannot read.
    std::fs::File::open(&path)
        .map(drop)
        .map_err(|error| ConfigError::rule(format!("Cannot read {path}, which -D{PROPERTY} names: {error}")))
}

fn is_in_force(path: &str) -> bool {
    env::var_os(VARIABLE).is_some_and(|value| value == path)
}
