//! The schemas that `kavka backup` takes from a registry, and that `kavka restore` puts into one.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::AtomicI32;
use std::sync::atomic::Ordering::SeqCst;
use std::{fs, thread};

use serde_json::{Value, json};

use crate::backup::commands::Folder;
use crate::mirror::acls::{create_topics, run};
use crate::mirror::schemas::{ask, register, wait_until_equal};
use crate::schemas::registry::{Http, node_with_registry};
use crate::support::node::{Node, PATIENCE, kavka_command, wait_up_to};
use crate::support::ports::Port;
use crate::support::topic;

fn with(port: impl std::fmt::Display, line: &str) -> String {
    format!("{line} --schema-registry 127.0.0.1:{port}")
}

fn files_with(backup: &Folder, text: &str) -> Vec<PathBuf> {
    let has_text = |path: &PathBuf| fs::read_to_string(path).is_ok_and(|it| it.contains(text));
    backup.files().into_iter().filter(has_text).collect()
}

/// Exactly one object must have this text.
pub fn damage(backup: &Folder, text: &str) {
    let [path] = files_with(backup, text).try_into().unwrap();
    fs::write(path, "{}").unwrap();
}

/// Its first version is softly deleted, and its second refers to `parts-value`.
fn register_orders(port: &Port, context: &str, topic: &str) {
    let subject = format!("{context}{topic}-value");
    register(port, &subject, "Early");
    ask(
        port,
        &format!("DELETE /subjects/{subject}/versions/1"),
        Value::Null,
    );
    register(port, &format!("{context}parts-value"), "Part");
    let order = json!({
        "schema": r#"{"type":"record","name":"Order","fields":[{"name":"part","type":"Part"}]}"#,
        "references": [{ "name": "Part", "subject": "parts-value", "version": 1 }],
        "metadata": { "properties": { "owner": "shop" } },
    });
    ask(port, &format!("POST /subjects/{subject}/versions"), order);
    ask(
        port,
        &format!("PUT /config/{subject}"),
        json!({ "compatibility": "NONE", "normalize": true }),
    );
}

fn purge(port: &Port, path: &str) {
    ask(port, &format!("DELETE /subjects/{path}"), Value::Null);
    ask(
        port,
        &format!("DELETE /subjects/{path}?permanent=true"),
        Value::Null,
    );
}

#[test]
fn schemas_come_back_with_their_ids_in_several_restores() {
    let ((source, from), (node, to), backup) =
        (node_with_registry(&[]), node_with_registry(&[]), Folder::new());
    create_topics(&source, "orders later");
    register_orders(&from, "", "orders");
    for (index, subject) in "shop.Shared orders-shop.Refund later-shop.Note unrelated-value"
        .split(' ')
        .enumerate()
    {
        register(&from, subject, &format!("Record{index}"));
    }
    let once = "backup run --once --topics orders,later";
    backup.expect(&source, &format!("{once} --exclude-topics _schemas"), 0, &[]);
    assert!(files_with(&backup, "shop.Shared").is_empty());
    // The registry is found without being named.
    backup.expect(&source, once, 0, &[]);
    assert!(!files_with(&backup, "shop.Shared").is_empty());
    backup.expect(&source, &with(&from, once), 0, &[]);
    assert!(files_with(&backup, "unrelated").is_empty());
    let bare = Node::start(&[]);
    backup.expect(&bare, "restore", 1, &["schemas are left out", "--accept-loss"]);
    backup.expect(&bare, "restore --exclude-topics _schemas", 0, &[]);
    backup.expect(&node, "restore --dry-run", 0, &["gets 6 versions"]);
    register(&to, "own-value", "Own");
    backup.expect(&node, &with(&to, "restore"), 1, &["The id 1 means another"]);
    purge(&to, "own-value");
    assert_eq!(Http::to(&to).get("/subjects?deleted=true"), json!([]));

    backup.expect(&node, "restore --topics orders", 0, &["gets 5 versions"]);
    assert!(register(&to, "own-value", "Own") > 1_000_000);
    backup.expect(&node, &with(&to, "restore"), 0, &["1 version of later-shop.Note"]);
    wait_until_equal(
        [&from, &to],
        "orders-value parts-value shop.Shared orders-shop.Refund later-shop.Note",
    );
    backup.expect(
        &source,
        &with(&from, "restore --topics orders --rename orders=old"),
        0,
        &["old-shop.Refund, old-value."],
    );
    assert_eq!(Http::to(&from).get("/subjects/old-value/versions/2")["id"], 3);
    assert_eq!(register(&from, "old-value", "Next"), 8);

    damage(&backup, "shop.Shared");
    let line = "restore --topics later --rename later=last";
    backup.expect(&node, &with(&to, line), 1, &["is damaged"]);
    backup.expect(&node, line, 1, &["is damaged", "--accept-loss"]);
    backup.expect(
        &node,
        &with(&to, &format!("{line} --skip-damaged")),
        0,
        &["is damaged"],
    );
}

#[test]
fn registry_that_cannot_be_used_without_its_name_is_a_loss_that_the_backup_remembers() {
    let ((node, port), backup) = (
        node_with_registry(&[("kavka.schema.registry.topic", "own")]),
        Folder::new(),
    );
    create_topics(&node, "orders");
    register(&port, "orders-value", "Order");
    let (once, words) = (
        "backup run --once --topics orders",
        ["unless --schema-registry names it", "--accept-loss"],
    );
    backup.expect(&node, once, 1, &words);
    backup.expect(None, "backup verify", 1, &words);
    backup.expect(&node, "restore --rename orders=old --dry-run", 1, &words);
    backup.expect(&node, &with(&port, once), 0, &[]);
    backup.expect(None, "backup verify", 0, &[]);
    // The schemas of the earlier run do not make up for those that later records may need.
    backup.expect(&node, once, 1, &words);
    backup.expect(None, "backup verify", 1, &words);
}

#[test]
fn subject_that_was_deleted_with_its_topic_comes_back_and_one_that_exists_stays() {
    let ((node, port), backup) = (node_with_registry(&[]), Folder::new());
    create_topics(&node, "orders other");
    register_orders(&port, "", "orders");
    backup.expect(&node, &with(&port, "backup run --once"), 0, &[]);
    purge(&port, "orders-value");
    run(&node, "topics --delete --topic orders");
    backup.expect(&node, &with(&port, "backup run --once"), 0, &[]);
    let restore = with(&port, "restore --topics orders");
    backup.expect(&node, &restore, 0, &["2 versions of orders-value."]);

    register(&port, "orders-value", "Third");
    ask(
        &port,
        "PUT /config/orders-value",
        json!({ "compatibility": "FULL" }),
    );
    let changes = || topic::read_all(node.address(), "_schemas", 0).len();
    let before = changes();
    backup.expect(&node, &restore, 0, &["2 subjects already"]);
    assert_eq!(changes(), before);
    purge(&port, "orders-value/versions/2");
    ask(&port, "PUT /mode/orders-value", json!({ "mode": "READONLY" }));
    backup.expect(&node, &restore, 1, &["has the mode READONLY"]);
    ask(&port, "DELETE /mode/orders-value", Value::Null);
    backup.expect(&node, &restore, 0, &["1 version of"]);
    assert_eq!(
        Http::to(&port).get("/subjects/orders-value/versions"),
        json!([2, 3])
    );
    assert_eq!(
        Http::to(&port).get("/config/orders-value")["compatibilityLevel"],
        "FULL"
    );
}

/// Returns a port that leads to `port` until so many changes have passed, and to nothing from the next on.
fn breaking_after(changes: i32, port: u16) -> u16 {
    let left = Arc::new(AtomicI32::new(changes));
    proxy(port, move |request| {
        let is_change = ["PUT ", "POST ", "DELETE "]
            .iter()
            .any(|it| request.starts_with(it.as_bytes()));
        left.fetch_sub(is_change.into(), SeqCst);
        (left.load(SeqCst) >= 0).then(|| request.to_vec())
    })
}

/// Returns a port that leads to `port`. `edit` gets what a client sends, and ends the connection with `None`.
pub fn proxy(port: u16, edit: impl Fn(&[u8]) -> Option<Vec<u8>> + Clone + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let own = listener.local_addr().unwrap().port();
    let pass_on = move |mut client: &TcpStream, mut server: &TcpStream| {
        let mut buffer = [0; 4096];
        while let Ok(count @ 1..) = client.read(&mut buffer) {
            if edit(&buffer[..count]).is_none_or(|bytes| server.write_all(&bytes).is_err()) {
                break;
            }
        }
        let _ = server.shutdown(Shutdown::Both);
    };
    thread::spawn(move || {
        for client in listener.incoming().map(|it| Arc::new(it.unwrap())) {
            let server = Arc::new(TcpStream::connect(("127.0.0.1", port)).unwrap());
            let (from, to, pass_on) = (server.clone(), client.clone(), pass_on.clone());
            thread::spawn(move || io::copy(&mut &*from, &mut &*to));
            thread::spawn(move || pass_on(&client, &server));
        }
    });
    own
}

#[test]
fn restore_that_is_cut_off_before_any_change_of_the_registry_goes_on() {
    const CHANGES: i32 = 15;
    let ((source, from), (node, to), backup) =
        (node_with_registry(&[]), node_with_registry(&[]), Folder::new());
    for step in 0..=CHANGES {
        create_topics(&source, &format!("t{step}"));
        register_orders(&from, &format!(":.c{step}:"), &format!("t{step}"));
        register(&from, &format!(":.c{step}:later-value"), "Later");
    }
    backup.expect(&source, &with(&from, "backup run --once"), 0, &[]);
    for step in 0..=CHANGES {
        let line = format!("restore --topics t{step}");
        backup.expect(
            &node,
            &with(breaking_after(step, to.number()), &line),
            (step < CHANGES).into(),
            &[],
        );
        backup.expect(&node, &with(&to, &line), 0, &[]);
        let subjects = [
            format!(":.c{step}:parts-value"),
            format!(":.c{step}:t{step}-value"),
        ];
        assert_eq!(
            Http::to(&to).get(&format!("/subjects?subjectPrefix=:.c{step}:")),
            json!(subjects)
        );
        for subject in &subjects {
            wait_until_equal([&from, &to], subject);
            assert_eq!(
                Http::to(&to).get(&format!("/mode/{subject}?defaultToGlobal=true"))["mode"],
                "READWRITE"
            );
        }
        assert!(register(&to, &subjects[1], "Next") > 1_000_000);
    }
}

#[test]
fn running_backup_has_new_ids_at_once_and_outlasts_a_silent_registry() {
    let (node, (mut registry, port), mut backup) = (Node::start(&[]), node_with_registry(&[]), Folder::new());
    create_topics(&node, "orders");
    ask(&port, "PUT /config", json!({ "compatibility": "NONE" }));
    // These are too many for the last to have its turn by chance.
    for index in 100..400 {
        register(&port, &format!("s{index}"), "Same");
    }
    let mut command = backup.command(Some(&node), &with(&port, "backup run --interval 1s"));
    backup.1 = Some(command.stdout(Stdio::null()).spawn().unwrap());
    let count = |text: &str| files_with(&backup, text).len();
    // The first reading takes over a thousand requests.
    wait_up_to(10 * PATIENCE, "the subjects are stored", || count("s399") > 0);
    register(&port, "s398", "Second");
    purge(&port, "s399");
    register(&port, "s399", "Anew");
    let before = count("topic_count");
    wait_up_to(4 * PATIENCE, "a later checkpoint is written", || {
        count("topic_count") >= before + 2
    });
    assert!(count("Second") > 0 && count("Anew") > 0);

    // A reading that has begun has a minute until it fails.
    registry.pause();
    wait_up_to(4 * PATIENCE, "a checkpoint names the registry", || {
        count("The schemas are older") > 0
    });
    registry.resume();
    register(&port, "orders-value", "Last");
    wait_up_to(4 * PATIENCE, "the backup goes on", || count("orders-value") > 0);
}

#[test]
fn single_backup_fails_if_a_subject_cannot_be_read_and_still_has_the_others() {
    let ((node, port), backup) = (node_with_registry(&[]), Folder::new());
    create_topics(&node, "orders hidden");
    register(&port, "orders-value", "Shown");
    register(&port, "hidden-value", "Withheld");
    let hiding = proxy(port.number(), |request| {
        let text = String::from_utf8_lossy(request);
        Some(
            text.replace("hidden-value/versions/1", "hidden-value/versions/9")
                .into(),
        )
    });
    let told = "goes with them. The subject hidden-value cannot be read";
    backup.expect(&node, &with(hiding, "backup run --once"), 1, &[told]);
    let status = kavka_command(&[])
        .args(["status", &format!("--bootstrap-server={}", node.address())])
        .output()
        .unwrap();
    let says_so = String::from_utf8_lossy(&status.stdout).contains("not complete");
    assert!(says_so && status.status.code() == Some(2), "{status:?}");
    assert!(!files_with(&backup, "Shown").is_empty() && files_with(&backup, "Withheld").is_empty());
    for (name, code) in [("orders", 0), ("hidden", 1)] {
        let line = format!("restore --topics {name} --rename {name}=old --dry-run");
        backup.expect(&node, &with(&port, &line), code, &["Nothing was changed"]);
    }
    backup.expect(&node, &with(&port, "backup run --once"), 0, &[]);
    assert!(!files_with(&backup, "Withheld").is_empty());
}

#[test]
fn subject_that_is_unlisted_stays_and_one_that_is_refused_holds_up_no_topic() {
    let ((node, port), backup) = (node_with_registry(&[]), Folder::new());
    let replacing = |old: &'static str, new: &'static str| {
        proxy(port.number(), move |request| {
            Some(String::from_utf8_lossy(request).replace(old, new).into())
        })
    };
    create_topics(&node, "orders");
    register(&port, "orders-value", "Order");
    backup.expect(&node, &with(&port, "backup run --once"), 0, &[]);
    let unlisting = replacing("/subjects?", "/subjects?subjectPrefix=none&");
    backup.expect(&node, &with(unlisting, "backup run --once"), 0, &[]);
    let line = "restore --rename orders=old";
    let refusing = replacing("IMPORT", "UNHEAR");
    backup.expect(
        &node,
        &with(refusing, line),
        1,
        &["subject old-value", "Restored 1 topic"],
    );
    backup.expect(&node, &with(&port, line), 0, &["1 version of old-value"]);
}
