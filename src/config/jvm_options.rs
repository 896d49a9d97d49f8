//! Reads the system properties that Kafka's start script takes from `KAFKA_OPTS`.
//!
//! Some security settings exist only in this form, such as the path of the JAAS file. A service that is
//! switched from Apache Kafka to kavka keeps its environment, so they go on working.

/// Returns the value of `-Dname=value`.
pub fn system_property(name: &str) -> Option<String> {
    find(&std::env::var("KAFKA_OPTS").ok()?, name).map(str::to_owned)
}

/// The script splits the options at white space, and in Java the last definition wins.
fn find<'a>(options: &'a str, name: &str) -> Option<&'a str> {
    options
        .split_whitespace()
        .rev()
        .find_map(|option| option.strip_prefix("-D")?.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::find;

    #[test]
    fn the_last_definition_of_the_whole_name_wins() {
        let options = "-Xmx1G -Da.b=1\t-Da.b=x=2 -Da.bc=3";
        assert_eq!(find(options, "a.b"), Some("x=2"));
        assert_eq!(find(options, "a"), None);
    }
}
