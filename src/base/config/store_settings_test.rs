use super::*;
use crate::describe::broker_configs;

fn load(url: &str, keys: &[(&str, &str)]) -> Result<KafkaConfig, String> {
    let keys: Vec<_> = keys
        .iter()
        .map(|(key, text)| (format!("rsm.config.{key}"), *text))
        .collect();
    let mut all = vec![(STORAGE_URL, url), ("remote.log.storage.system.enable", "true")];
    all.extend(keys.iter().map(|(key, text)| (key.as_str(), *text)));
    KafkaConfig::development_with(&all).map_err(|error| error.to_string())
}

#[test]
fn url_or_the_plug_ins_keys_name_the_store() {
    let class = format!("{BACKEND_PACKAGE}s3.S3Storage");
    let of_plug_in = [
        (BACKEND_CLASS, &*class),
        ("storage.s3.bucket.name", "b"),
        ("key.prefix", "p"),
    ];
    for (url, keys, backend, name, prefix) in [
        ("s3://b/p/q", &[][..], Backend::S3, "b", "p/q/"),
        ("gs://b/", &[], Backend::Gcs, "b", ""),
        ("az://b/p/", &[("key.prefix", "x-")], Backend::Azure, "b", "p/x-"),
        ("file:///d/e", &[], Backend::Directory, "/d/e", ""),
        ("/d@e", &[], Backend::Directory, "/d@e", ""),
        ("", &of_plug_in, Backend::S3, "b", "p"),
    ] {
        let settings = StoreSettings::of(&load(url, keys).unwrap()).unwrap();
        let location = settings.location.unwrap();
        assert_eq!(
            (location.backend, &*location.name, &*settings.key_prefix),
            (backend, name, prefix)
        );
        assert_eq!(settings.chunk_bytes, 4 << 20);
    }
}

#[test]
fn refusals_name_the_key_and_never_the_value() {
    for url in [
        "s3://id:confidential@b",
        "az://b?sig=confidential",
        "ftp://confidential",
        "confidential",
    ] {
        let message = load(url, &[]).unwrap_err();
        assert!(
            message.contains(STORAGE_URL) && !message.contains("confidential"),
            "{message}"
        );
    }
    for key in [
        "chunk.size",
        "compression.enabled",
        "custom.metadata.fields.include",
        "key.prefix",
        "segment.format",
        "storage.proxy.password",
        "storage.s3.bucket.name",
        BACKEND_CLASS,
    ] {
        let message = load("s3://b", &[(key, "../confidential")]).unwrap_err();
        assert!(
            message.contains(key) && !message.contains("confidential"),
            "{message}"
        );
    }
    assert!(
        load("/d", &[("encryption.enabled", "true")])
            .unwrap_err()
            .contains("encryption.key.pair.id")
    );
}

#[test]
fn secrets_are_neither_described_nor_warned_of() {
    let keys = [
        "storage.aws.secret.access.key",
        "fetch.chunk.cache.path",
        "misspelled",
    ];
    let config = load("s3://b", &keys.map(|key| (key, "confidential"))).unwrap();
    assert!(!format!("{:?}", broker_configs(&config).unwrap()).contains("confidential"));
    assert_eq!(
        config.warnings(),
        [
            "Unknown configuration rsm.config.misspelled of tiered storage is ignored.",
            "Configurations that kavka accepts but does not act on: rsm.config.fetch.chunk.cache.path.",
        ]
    );
}
