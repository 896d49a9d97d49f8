//! Each client here has static credentials, an empty environment, and an endpoint on loopback.

use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::clients::{Client, Recipe};
use super::*;
use crate::store::StoreError;
use crate::store::test_support::config_with;

type Heads = Arc<Mutex<Vec<String>>>;

/// Begins multipart uploads and takes their parts. It refuses each GET, and quotes the request as S3 does.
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
        "GET" => (403, format!("<Error><Code>Refused</Code>{head}</Error>")),
        "POST" if head.contains("SlowDown?uploadId") => (
            200,
            "<CompleteMultipartUploadResult><Key>SlowDown</Key></CompleteMultipartUploadResult>".to_owned(),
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
    let mut settings = StoreSettings::of(&config_with(
        &[&[(endpoint_key, &*endpoint)], credentials].concat(),
    ))
    .unwrap();
    settings.part_bytes = 1000;
    let recipe = Recipe {
        bucket: "b".to_owned(),
        settings,
        environment: Default::default(),
        properties: |_| None,
        build,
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
