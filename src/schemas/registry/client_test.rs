//! The client against a stand-in for other registries, which lack some of the routes.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use super::*;

/// Answers each request whose first line begins with one of these texts, and all others with a page of HTML.
fn registry_with(answers: &'static [(&'static str, u16, &'static str)]) -> RegistryClient {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut reader = BufReader::new(stream.unwrap());
            let lines = reader.by_ref().lines().map(Result::unwrap);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let length = head.iter().find_map(|line| {
                let line = line.to_ascii_lowercase();
                line.strip_prefix("content-length: ")?.parse::<usize>().ok()
            });
            let mut body = vec![0; length.unwrap_or(0)];
            reader.read_exact(&mut body).unwrap();
            let known = answers.iter().find(|(start, ..)| head[0].starts_with(start));
            let (_, status, text) = known.copied().unwrap_or(("", 404, "<html>"));
            let length = text.len();
            let response =
                format!("HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{text}");
            reader.get_mut().write_all(response.as_bytes()).unwrap();
        }
    });
    RegistryClient::remote(&url, &BTreeMap::new(), None).unwrap()
}

#[tokio::test]
async fn registry_with_fewer_routes_gives_the_same_answers() {
    const MISSING: &str = r#"{"error_code":40401,"message":"Not\nfound."}"#;
    let registry = registry_with(&[
        (
            "POST /compatibility/subjects/old/versions/latest?",
            200,
            r#"{"is_compatible":false,"messages":["a\nb"]}"#,
        ),
        ("POST /compatibility/subjects/new/versions/latest?", 404, MISSING),
        ("GET /subjects/new/versions ", 404, MISSING),
        ("GET /config ", 200, r#"{"compatibilityLevel":"FULL"}"#),
        (
            "GET /subjects/a%2Fb/versions/latest ",
            200,
            r#"{"subject":"a/b","version":2,"id":7,"schema":"\"int\"","references":null,"metadata":{}}"#,
        ),
    ]);
    let schema = SchemaText::new(SchemaType::Avro, "\u{feff}\"int\"\r\n", Vec::new());
    assert_eq!(json!(schema), json!({ "schema": "\"int\"\n" }));
    let verdict = registry.check("old", &schema, false).await.unwrap();
    assert!(!verdict.is_compatible && verdict.reasons == ["a b"]);
    assert!(registry.check("new", &schema, false).await.unwrap().is_compatible);
    let elsewhere = registry.check("other", &schema, false).await;
    assert!(matches!(elsewhere, Err(RegistryCallError::Foreign(404))));
    assert_eq!(registry.level(Some("old")).await.unwrap(), "FULL");
    assert_eq!(
        registry.versions("new").await.unwrap_err().to_string(),
        "Not found."
    );
    let latest = registry.version("a/b", None).await.unwrap();
    assert_eq!((latest.id, latest.schema.type_name()), (7, "AVRO"));
}

#[test]
fn urls_and_references_are_read_as_people_write_them() {
    assert_eq!(sound_url(" host:8081 ").as_deref(), Some("http://host:8081"));
    assert_eq!(sound_url("HTTPS://host/a/").as_deref(), Some("https://host/a/"));
    for url in [
        "",
        "ftp://host",
        "http://user:secret@host",
        "http://host/?a",
        "a b",
    ] {
        assert_eq!(sound_url(url), None, "{url}");
    }
    let reference = SchemaReference::parse("a/b.proto=:.test:b:3").unwrap();
    assert_eq!((reference.subject.as_str(), reference.version), (":.test:b", 3));
    assert_eq!(reference.to_string(), "a/b.proto=:.test:b:3");
    assert!(SchemaReference::parse("a=b").is_err());
}
