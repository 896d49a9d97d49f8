//! The files with which a user logs in.

use super::output::NewFiles;
use super::roster::Roster;
use kavka_shell::ToolResult;

pub(super) fn add_for_admin(roster: &Roster, folder: &str, files: &mut NewFiles) -> ToolResult {
    let password = &roster.admin_password;
    files.add(
        format!("{folder}/profile.properties"),
        java(roster, "admin", password),
    );
    add(roster, folder, "admin", password, files)
}

pub(super) fn add(
    roster: &Roster,
    folder: &str,
    user: &str,
    password: &str,
    files: &mut NewFiles,
) -> ToolResult {
    let authorities = std::path::absolute(files.root.join(folder).join("ca.crt"))?;
    let librdkafka = format!(
        "# For librdkafka 2.6.1 or newer, and the clients that are built on it.
{}
sasl.username={user}
sasl.password={password}
# Change this path if you move the directory.
ssl.ca.location={}
",
        common(roster),
        authorities.display()
    );
    files.add(format!("{folder}/librdkafka.properties"), librdkafka);
    files.add(format!("{folder}/java.properties"), java(roster, user, password));
    files.add(format!("{folder}/ca.crt"), &roster.external_authorities);
    files.add(format!("{folder}/password"), format!("{password}\n"));
    Ok(())
}

fn common(roster: &Roster) -> String {
    format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512",
        roster.broker_addresses()
    )
}

fn java(roster: &Roster, user: &str, password: &str) -> String {
    format!(
        r#"# For kavka's tools, and Kafka's Java clients from 2.7 on. It needs no other file.
{}
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="{user}" password="{password}";
ssl.truststore.type=PEM
ssl.truststore.certificates={}
"#,
        common(roster),
        roster.external_authorities.trim_end().replace('\n', " \\\n  ")
    )
}
