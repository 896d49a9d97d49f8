use std::fs;

use super::*;
use crate::KafkaConfig;

fn load(class: &str, more: &[(&str, &str)]) -> Result<KafkaConfig, ConfigError> {
    let class = format!("{PACKAGE}{class}ConfigProvider");
    KafkaConfig::development_with(&[&[(KEY, "p"), ("config.providers.p.class", &class)], more].concat())
}

#[test]
fn values_come_from_a_file_a_directory_or_the_environment() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().display();
    fs::write(directory.path().join("secrets"), "count=7").unwrap();
    let config = load(
        "File",
        &[("num.partitions", &format!("${{p:{path}/secrets:count}}"))],
    )
    .unwrap();
    assert_eq!(config.num_partitions, 7);
    assert!(config.warnings().is_empty(), "{:?}", config.warnings());

    let config = load(
        "Directory",
        &[("broker.rack", &format!("}}${{p:{path}:secrets}}${{q:x}}"))],
    )
    .unwrap();
    assert_eq!(config.original("broker.rack"), Some("}count=7${q:x}"));

    let config = load("EnvVar", &[("broker.rack", "${p:PATH}")]).unwrap();
    assert_eq!(
        config.original("broker.rack").unwrap(),
        std::env::var("PATH").unwrap()
    );
}

#[test]
fn variable_outside_of_what_is_allowed_stays_and_is_warned_of() {
    let directory = tempfile::tempdir().unwrap();
    let allowed = format!("{}/allowed", directory.path().display());
    fs::create_dir(&allowed).unwrap();
    fs::write(directory.path().join("other"), "a=1").unwrap();
    std::os::unix::fs::symlink(directory.path(), format!("{allowed}/link")).unwrap();
    for (class, variable) in [
        ("File", format!("${{p:{allowed}/link/other:a}}")),
        ("File", format!("${{p:{allowed}/../other:a}}")),
        ("Directory", format!("${{p:{allowed}:../other}}")),
        ("EnvVar", "${p:PATH}".to_owned()),
    ] {
        let settings = [
            ("config.providers.p.param.allowed.paths", allowed.as_str()),
            ("config.providers.p.param.allowlist.pattern", "PAT|KAFKA_.*"),
            ("broker.rack", &variable),
        ];
        let config = load(class, &settings).unwrap();
        assert_eq!(config.original("broker.rack").unwrap(), variable);
        assert!(config.warnings()[0].contains("a variable in broker.rack"));
    }
}

#[test]
fn dynamic_config_is_resolved_only_if_it_is_never_described() {
    let keys = [
        "listener.name.plaintext.ssl.key.password",
        "listener.name.plaintext.ssl.keystore.location",
    ];
    let dynamic = keys.map(|key| (key.to_owned(), "${p:PATH}".to_owned())).into();
    let config = load("EnvVar", &[])
        .unwrap()
        .with_dynamic(&BTreeMap::new(), &dynamic)
        .unwrap();
    assert_eq!(config.original(keys[0]).unwrap(), std::env::var("PATH").unwrap());
    assert_eq!(config.original(keys[1]), Some("${p:PATH}"));
}

#[test]
fn other_class_or_missing_file_is_named() {
    let message = load("Vault", &[]).unwrap_err().to_string();
    assert!(message.contains("VaultConfigProvider for configuration config.providers.p.class"));
    let message = load("File", &[("broker.rack", "${p:/no/such/file:a}")])
        .unwrap_err()
        .to_string();
    assert!(message.starts_with("Cannot read /no/such/file"));
}

#[test]
fn device_is_not_read() {
    let error = load("File", &[("broker.rack", "${p:/dev/null:a}")]).unwrap_err();
    assert!(error.to_string().contains("it is not a regular file"));
}

#[test]
fn variable_without_a_value_never_becomes_a_password() {
    let setting = [("ssl.key.password", "${p:KAVKA_NOT_SET}")];
    let error = load("EnvVar", &setting).unwrap_err();
    assert!(error.to_string().contains("a variable in ssl.key.password"));
    const LINE: &str = "listener.name.new.plain.sasl.jaas.config";
    for (text, is_refused) in [
        ("${env:PATH}", true),
        ("a${PATH}", true),
        ("${p}", true),
        ("a${+}${b", false),
    ] {
        let in_file = load("EnvVar", &[(LINE, text)]);
        let stored = [(LINE.to_owned(), text.to_owned())].into();
        let dynamic = load("EnvVar", &[])
            .unwrap()
            .with_dynamic(&BTreeMap::new(), &stored);
        assert_eq!([in_file.is_err(), dynamic.is_err()], [is_refused; 2], "{text}");
    }
}

#[test]
fn stray_comma_in_the_allowed_paths_allows_no_other_path() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "a=secret").unwrap();
    let variable = format!("${{p:{}:a}}", file.path().display());
    let with_paths = |paths| {
        load(
            "File",
            &[
                ("config.providers.p.param.allowed.paths", paths),
                ("broker.rack", &variable),
            ],
        )
    };
    assert_eq!(with_paths("/usr,").unwrap().broker_rack.as_ref(), Some(&variable));
    assert!(with_paths(",/usr").is_err() && with_paths(",").is_err());
}
