//! Each client here has static credentials, an empty environment, and an endpoint on loopback.

use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::clients::{Client, Recipe};
use super::*;

type Heads = Arc<Mutex<Vec<String>>>;

/// Begins multipart uploads and takes their parts. It refuses most GETs, and quotes the request as S3 does.
async fn serve(stream: TcpStream, heads: Heads) -> Option<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        stream
            .read_line(&mut head)
            .await
            .ok()
            .filter(|count| *count > 0)?;
    }
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await.ok()?;
    let (status, body) = match head.split(' ').next()? {
        "GET" if head.contains("continuation-token=next") => page("full/a/b", ""),
        "GET" if head.contains("prefix=full") => {
            page("full/", "<NextContinuationToken>next</NextContinuationToken>")
        }
        "GET" if head.contains("prefix=empty") => (200, "<R></R>".to_owned()),
        "HEAD" if head.contains("/new/") => (404, String::new()),
        "PUT" if head.contains("/old") && head.contains("if-none-match: *") => (412, String::new()),
        "PUT" if head.contains("/locked") && !head.contains("x-amz-checksum-") => {
            let message = "Object Lock needs Content-MD5, says ASIA0123456789ABCDEF";
            (
                400,
                format!("<Error><Code>InvalidRequest</Code><Message>{message}</Message></Error>"),
            )
        }
        "PUT" if head.contains("/new/conflict") => (409, String::new()),
        "GET" => (403, format!("<Error><Code>Refused</Code>{head}</Error>")),
        "POST" if head.contains("SlowDown?uploadId") => (
            200,
            "<CompleteMultipartUploadResult><Key>SlowDown</Key><ETag>e</ETag></CompleteMultipartUploadResult>".to_owned(),
        ),
        "POST" if head.contains("retried?uploadId") => {
            (404, "<Error><Code>NoSuchUpload</Code></Error>".to_owned())
        }
        "HEAD" => (200, " ".repeat(2500)),
        "POST" => (
            200,
            "<Result><UploadId>u</UploadId><ETag>e</ETag></Result>".to_owned(),
        ),
        _ => (200, String::new()),
    };
    heads.lock().push(head);
    let answer = format!(
        "HTTP/1.1 {status} X\r\netag: e\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(answer.as_bytes()).await.ok()
}

fn properties(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    BTreeMap::from_iter(
        pairs
            .iter()
            .map(|(key, text)| (key.to_string(), text.to_string())),
    )
}

fn page(key: &str, rest: &str) -> (u16, String) {
    let facts = "<Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>";
    (
        200,
        format!("<R><Contents><Key>{key}</Key>{facts}</Contents>{rest}</R>"),
    )
}

async fn mock(
    build: fn(&Recipe) -> Result<Client, ConfigError>,
    endpoint_key: &str,
    credentials: &[(&str, &str)],
) -> (cloud::Cloud, Heads) {
    let (listener, heads) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Heads::default());
    let (endpoint, seen) = (
        format!("http://{}", listener.local_addr().unwrap()),
        heads.clone(),
    );
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, seen.clone()));
        }
    });
    let keys = properties(&[&[(endpoint_key, &*endpoint)], credentials].concat());
    let mut file = kavka_config::development_properties();
    file.extend(
        keys.into_iter()
            .map(|(key, text)| (format!("rsm.config.{key}"), text)),
    );
    let mut settings = StoreSettings::of(&kavka_config::KafkaConfig::from_properties(file).unwrap()).unwrap();
    settings.part_bytes = 1000;
    // A client with a proxy of its own ignores the machine's `HTTP_PROXY`, and this one exempts the mock.
    let variables = ["AWS", "AZURE", "GOOGLE"].map(|prefix| {
        [
            (format!("{prefix}_PROXY_URL"), endpoint.clone()),
            (format!("{prefix}_PROXY_EXCLUDES"), "127.0.0.1".to_owned()),
        ]
    });
    let recipe = Recipe {
        bucket: "b".to_owned(),
        settings,
        environment: variables.into_iter().flatten().collect(),
        properties: |_| None,
        build,
        needs_checksums: Arc::default(),
    };
    (cloud::Cloud::new(recipe, Handle::current()).unwrap(), heads)
}

const S3_ENDPOINT: &str = "storage.s3.endpoint.url";
const S3_KEYS: [(&str, &str); 3] = [
    ("storage.aws.access.key.id", "id"),
    ("storage.aws.secret.access.key", "secret"),
    ("storage.aws.session.token", "confidential"),
];

#[tokio::test]
async fn credentials_are_sent_and_appear_in_no_error() {
    for (bucket, heads) in [
        mock(s3::build, S3_ENDPOINT, &S3_KEYS).await,
        mock(
            gcs::build,
            "storage.gcs.endpoint.url",
            &[(
                "storage.gcs.credentials.json",
                r#"{"access_token":"confidential"}"#,
            )],
        )
        .await,
        mock(
            azure::build,
            "storage.azure.endpoint.url",
            &[("storage.azure.sas.token", "?sv=1&sig=confidential%2b")],
        )
        .await,
    ] {
        let error = bucket.get("p/k", Some(1..5), 4).await.unwrap_err().to_string();
        assert!(
            error.contains("Refused") && !error.contains("confidential"),
            "{error}"
        );
        assert!(heads.lock()[0].starts_with("GET /b/p") && heads.lock()[0].contains("confidential"));
    }
}

#[tokio::test]
async fn multipart_upload_is_completed_or_aborted() {
    let (bucket, heads) = mock(s3::build, S3_ENDPOINT, &S3_KEYS).await;
    let count = |method| {
        heads
            .lock()
            .iter()
            .filter(|head| head.starts_with(method))
            .count()
    };
    for is_finished in [true, false] {
        let mut upload = bucket.create("k", 2500).await.unwrap();
        upload.write(Bytes::from(vec![0; 2500])).await.unwrap();
        if is_finished {
            upload.finish().await.unwrap();
            assert_eq!((count("POST"), count("PUT"), count("DELETE")), (2, 3, 0));
        }
    }
    let aborted = async {
        while count("DELETE /b/k?uploadId=u") == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), aborted)
        .await
        .unwrap();
}

#[tokio::test]
async fn upload_that_the_store_has_completed_counts_whatever_the_client_makes_of_the_answer() {
    let (bucket, _) = mock(s3::build, S3_ENDPOINT, &S3_KEYS).await;
    for (key, size, is_complete) in [
        ("SlowDown", 2400, true),
        ("retried", 2500, true),
        ("retried", 2400, false),
    ] {
        let mut upload = bucket.create(key, size as u64).await.unwrap();
        upload.write(Bytes::from(vec![0; size])).await.unwrap();
        assert_eq!(
            upload.finish().await.is_ok(),
            is_complete,
            "{key} of {size} bytes"
        );
    }
}

#[tokio::test]
async fn credentials_file_is_read_again_unless_it_is_broken() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |id| std::fs::write(&file, format!("{id}\naws.secret.access.key=s")).unwrap();
    write("aws.access.key.id=first");
    let (bucket, heads) = mock(
        s3::build,
        S3_ENDPOINT,
        &[("storage.aws.credentials.file", file.path().to_str().unwrap())],
    )
    .await;
    for (line, used) in [
        ("", "=first/"),
        ("rsm.config.storage.aws.access.key.id=second", "=second/"),
    ] {
        write(line);
        tokio::time::pause();
        tokio::time::advance(cloud::RELOAD_INTERVAL).await;
        tokio::time::resume();
        bucket.delete(&["k".to_owned()]).await.unwrap();
        assert!(heads.lock().pop().unwrap().contains(used));
    }
}

#[tokio::test]
async fn directory_without_its_root_fails_every_call() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().join("unmounted");
    let bucket = directory::Directory::new(&root, &Handle::current());
    assert!(matches!(
        bucket.create("a/b", 0).await.err(),
        Some(StoreError::Unavailable(_))
    ));
    assert!(matches!(
        bucket.delete(&["a/b".to_owned()]).await,
        Err(StoreError::Unavailable(_))
    ));
    assert!(matches!(
        bucket.get("a/b", None, 9).await,
        Err(StoreError::Unavailable(_))
    ));
    std::fs::create_dir(&root).unwrap();
    assert_eq!(
        bucket.get("a/b", None, 9).await,
        Err(StoreError::Missing("a/b".to_owned()))
    );
    assert!(matches!(
        bucket.create("../b", 0).await.err(),
        Some(StoreError::Damaged(_))
    ));
}

#[tokio::test]
async fn cloud_creates_only_what_is_absent() {
    for (key, expected) in [
        ("new/free", Some(true)),
        ("old", Some(false)),
        ("new/conflict", None),
    ] {
        let (bucket, _) = mock(s3::build, S3_ENDPOINT, &S3_KEYS).await;
        assert_eq!(bucket.create_new(key, "x".into()).await.ok(), expected, "{key}");
    }
}

#[tokio::test]
async fn cloud_lists_all_pages_or_fails() {
    let (bucket, _) = mock(s3::build, S3_ENDPOINT, &S3_KEYS).await;
    let list = |folder| bucket.list(folder).try_collect::<Vec<_>>();
    assert_eq!(list("full/").await.unwrap(), ["full/a/b"]);
    assert_eq!(list("empty/").await, Ok(Vec::new()));
    let error = list("other/").await.unwrap_err().to_string();
    assert!(
        error.contains("Refused") && !error.contains("confidential"),
        "{error}"
    );
}

#[test]
fn backup_takes_only_the_way_to_the_store_from_the_file_of_a_node() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "region=north").unwrap();
    let region = format!("${{f:{}:region}}", file.path().display());
    let node = properties(&[
        ("config.providers", "f"),
        (
            "config.providers.f.class",
            "org.apache.kafka.common.config.provider.FileConfigProvider",
        ),
        ("ssl.key.password", "${f:/absent:password}"),
        (STORAGE_URL, "gs://tiers"),
        ("rsm.config.key.prefix", "tiers/"),
        ("rsm.config.storage.s3.bucket.name", "tiers"),
        ("rsm.config.storage.s3.region", &region),
    ]);
    let settings = StoreSettings::of_backup("s3://b/prod", &node).unwrap();
    assert_eq!(settings.location.unwrap().name, "b");
    assert_eq!(settings.key_prefix, "prod/");
    assert_eq!(settings.keys.text("storage.s3.region"), Some("north"));
    assert!(settings.part_bytes > 16 << 20);
}

#[test]
fn mistakes_in_the_settings_of_a_backup_are_named_without_values() {
    for (url, key, named) in [
        ("s3://id:true@b", "node.id", "backup's URL"),
        ("s3://b/../a", "node.id", "backup's URL"),
        ("s3://b", "storge.s3.region", "mean storage.s3.region"),
        ("s3://b", "rsm.config.storage.colour", "rsm.config.storage.colour"),
        ("s3://b", "rsm.config.encryption.enabled", "leaves encryption"),
    ] {
        let refused = StoreSettings::of_backup(url, &properties(&[(key, "true")]));
        let error = refused.err().unwrap().to_string();
        assert!(error.contains(named) && !error.contains("true"), "{error}");
    }
}

#[test]
fn loggers_of_tiered_storage_govern_the_buckets() {
    assert_eq!(
        kavka_telemetry::target!(),
        "kavka::remote::store::buckets::buckets_test"
    );
}

#[tokio::test]
async fn checksums_are_sent_once_a_locked_bucket_has_demanded_them() {
    let (bucket, heads) = mock(s3::build, S3_ENDPOINT, &S3_KEYS).await;
    assert_eq!(bucket.create_new("open", "a".into()).await, Ok(true));
    assert!(!heads.lock()[0].contains("x-amz-checksum-"));
    let error = bucket
        .create_new("locked", "a".into())
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("(Object Lock needs Content-MD5, says [hidden])"),
        "{error}"
    );
    assert_eq!(bucket.create_new("locked", "a".into()).await, Ok(true));

    let keys = [&S3_KEYS[..], &[("storage.aws.checksum.check.enabled", "false")]].concat();
    let (bucket, _) = mock(s3::build, S3_ENDPOINT, &keys).await;
    for _ in 0..2 {
        let error = bucket
            .create_new("locked", "a".into())
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("checksum.check.enabled must be true"), "{error}");
    }
}
