//! `kavka schemas`, logins at a registry, and the console's pages about schemas, exports and losses.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};

use serde_json::{Value, json};

use crate::schemas::registry::{Http, node_with_registry};
use crate::support::client::Client;
use crate::support::node::{Node, kavka_command, wait_until};
use crate::support::ports::Port;
use crate::support::tool::{self, Printed};
use crate::support::topic;

const ID: &str = r#"{"name":"id","type":"long"}"#;
const OPTIONAL: &str = r#"{"name":"note","type":"string","default":"</textarea><b>"}"#;
const REQUIRED: &str = r#"{"name":"price","type":"int"}"#;

fn order(fields: &[&str]) -> String {
    format!(
        r#"{{"type":"record","name":"Order","fields":[{}]}}"#,
        fields.join(",")
    )
}

/// Runs `kavka schemas` in the node's folder. `line` is split at its blanks.
fn schemas(node: &Node, registry: &Port, line: &str, stdin: &str) -> Printed {
    let mut command = kavka_command(&[]);
    command.arg("schemas").args(line.split(' ')).stdin(Stdio::piped());
    command.current_dir(node.properties_path().parent().unwrap());
    command.env("SCHEMA_REGISTRY_URL", format!("http://127.0.0.1:{registry}"));
    let mut child = command.spawn().unwrap();
    // A refused command line may end the tool before it reads.
    let _ = child.stdin.take().unwrap().write_all(stdin.as_bytes());
    let output = child.wait_with_output().unwrap();
    Printed {
        code: output.status.code().unwrap(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

fn save(node: &Node, name: &str, text: &str) {
    std::fs::write(node.properties_path().with_file_name(name), text).unwrap();
}

#[track_caller]
fn assert_fails(printed: &Printed, words: &str) {
    let is_one_line = printed
        .stderr
        .lines()
        .filter(|line| !line.contains("--help"))
        .count()
        == 1;
    assert!(
        printed.code == 1 && is_one_line && printed.stderr.contains(words),
        "{printed:?}"
    );
}

/// A client of the console that keeps its cookie.
struct Visitor {
    port: u16,
    cookie: String,
}

#[derive(Debug)]
struct ShownPage {
    status: u16,
    html: String,
}

impl ShownPage {
    #[track_caller]
    fn says(self, status: u16, words: &str) -> Self {
        assert!(
            self.status == status && self.html.contains(words),
            "no {words}: {self:?}"
        );
        self
    }

    fn hidden_field(&self, name: &str) -> Option<&str> {
        let (_, rest) = self.html.split_once(&format!("name=\"{name}\" value=\""))?;
        rest.split('"').next()
    }
}

impl Visitor {
    fn at(port: &Port) -> Self {
        let mut visitor = Self {
            port: port.number(),
            cookie: String::new(),
        };
        wait_until("the console serves its pages", || {
            visitor.get("topics").status != 503
        });
        visitor
    }

    fn send(&mut self, method: &str, page: &str, fields: &[(&str, &str)]) -> ShownPage {
        let body = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(fields)
            .finish();
        let host = format!("127.0.0.1:{}", self.port);
        let request = format!(
            "{method} /{page} HTTP/1.1\r\nHost: {host}\r\nOrigin: http://{host}\r\nCookie: a=b; {}\r\n\
             Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
            self.cookie,
            body.len()
        );
        let (mut stream, mut response) = (TcpStream::connect(&host).unwrap(), String::new());
        stream.write_all(request.as_bytes()).unwrap();
        stream.read_to_string(&mut response).unwrap();
        let (head, html) = response.split_once("\r\n\r\n").unwrap();
        for (name, value) in head.lines().filter_map(|line| line.split_once(": ")) {
            if name.eq_ignore_ascii_case("set-cookie") {
                self.cookie = value.split(';').next().unwrap().to_owned();
            }
        }
        ShownPage {
            status: head.split(' ').nth(1).unwrap().parse().unwrap(),
            html: html.to_owned(),
        }
    }

    fn get(&mut self, page: &str) -> ShownPage {
        self.send("GET", page, &[])
    }

    /// Sends the form of `from` with its hidden fields.
    fn submit(&mut self, page: &str, from: &ShownPage, fields: &[(&str, &str)]) -> ShownPage {
        let mut all = fields.to_vec();
        for name in ["form-token", "seen"] {
            all.extend(from.hidden_field(name).map(|value| (name, value)));
        }
        self.send("POST", page, &all)
    }

    fn logged_in(mut self, user: &str, password: &str) -> Self {
        self.send("POST", "login", &[("user", user), ("password", password)])
            .says(303, "");
        self
    }
}

/// `kavka console`. It is killed when dropped.
struct LoneConsole(Child, Port);

impl LoneConsole {
    fn start(node: &Node, flags: &[&str]) -> Self {
        let (mut command, port) = (kavka_command(&[]), Port::free());
        command.args(["console", "--bootstrap-server", &node.address().to_string()]);
        command
            .args(["--listen", &format!("127.0.0.1:{port}")])
            .args(flags);
        let mut console = Self(command.spawn().unwrap(), port);
        let mut line = String::new();
        BufReader::new(console.0.stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        assert!(line.starts_with("The console is at"), "{line}");
        console
    }
}

impl Drop for LoneConsole {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn tool_registers_shows_checks_and_deletes() {
    let (node, port) = node_with_registry(&[]);
    let run = |line: &str| schemas(&node, &port, line, "");
    let json_of = |line: &str| {
        let printed = run(&format!("{line} --output json"));
        serde_json::from_str::<Value>(&printed.stdout).unwrap_or_else(|_| panic!("{printed:?}"))
    };
    save(&node, "first.avsc", &format!("\u{feff}{}\r\n", order(&[ID])));
    save(&node, "bad.avsc", &order(&[ID, REQUIRED]));
    let first = run("check a/b first.avsc");
    assert!(
        first.code == 0 && first.stderr.contains("nothing was compared"),
        "{first:?}"
    );
    assert_eq!(json_of("register a/b first.avsc"), json!({ "id": 1 }));
    let second = schemas(
        &node,
        &port,
        "register a/b - --type AVRO",
        &order(&[ID, OPTIONAL]),
    );
    assert_eq!(
        second.stdout, "a/b has this schema with the id 2.\n",
        "{second:?}"
    );
    assert_eq!(run("show a/b --version 1").stdout, order(&[ID]) + "\n");
    assert_eq!(run("show --id 2").stdout, run("show a/b --version latest").stdout);

    let checked = run("check a/b bad.avsc");
    assert!(
        checked.code == 1 && checked.stdout.contains("price"),
        "{checked:?}"
    );
    assert_fails(&run("register a/b bad.avsc"), "incompatible");
    assert_eq!(json_of("level a/b none")["level"], "NONE");
    assert_eq!(run("check a/b bad.avsc").code, 0);
    assert_eq!(
        run("level FULL").stdout,
        "The level of the registry is now FULL.\n"
    );
    assert_eq!(
        json_of("level other"),
        json!({ "subject": "other", "level": "FULL" })
    );
    // The two blanks enclose an empty subject, which must not stand for the whole registry.
    assert_fails(&run("level  NONE"), "needs a name");

    save(&node, "list.avsc", r#"{"type":"array","items":"Order"}"#);
    assert_eq!(
        json_of("register list list.avsc --reference Order=a/b:1 --normalize")["id"],
        3
    );
    let reference = json!({ "name": "Order", "subject": "a/b", "version": 1 });
    assert_eq!(json_of("show list")["references"][0], reference);
    assert_eq!(run("list").stdout, "a/b\nlist\n");
    assert_fails(&run("delete a/b"), "references exist");
    assert_fails(&run("delete list --permanent"), "not deleted first");
    assert_eq!(json_of("delete a/b --version 2"), json!({ "versions": [2] }));
    assert_eq!(run("delete list").stdout, "Deleted version 1 of list softly.\n");
    assert_fails(&run("delete list"), "--permanent");
    assert_eq!(run("delete list --permanent").code, 0);
    assert_fails(&run("show --id 3"), "not found");

    assert_fails(&run("register a/b -"), "--type");
    assert_fails(&run("list --url http://user:secret@127.0.0.1"), "holds no login");
    let nobody = Port::free();
    assert_fails(
        &run(&format!("list --url 127.0.0.1:{nobody}")),
        "kavka.schema.registry.listener",
    );
}

#[test]
fn json_file_is_read_as_what_it_holds() {
    let (node, port) = node_with_registry(&[]);
    let run = |line: &str| schemas(&node, &port, line, "");
    let register = |subject: &str, text: &str, note: &str| {
        save(&node, "a.json", text);
        let done = run(&format!("register {subject} a.json"));
        assert!(done.code == 0 && done.stderr.contains(note), "{done:?}");
        Http::to(&port).get(&format!("/subjects/{subject}/versions/1"))
    };
    assert_eq!(register("a", &order(&[ID]), "as Avro")["schemaType"], "AVRO");
    assert_eq!(
        register("b", &run("show a --output json").stdout, "envelope")["id"],
        1
    );
    let envelope = json!({
        "schema": r#"["null","Order"]"#,
        "references": [{ "name": "Order", "subject": "a", "version": 1 }],
        "ruleSet": { "domainRules": [{ "name": "r" }] },
    });
    let stored = register("c", &envelope.to_string(), "envelope");
    for (key, value) in envelope.as_object().unwrap() {
        assert_eq!(&stored[key], value);
    }
    let copy = register("copy", &run("show c --output json").stdout, "envelope");
    assert_eq!(copy["ruleSet"], envelope["ruleSet"]);
    assert!(run("show c").stderr.contains("has metadata or rules"));
    let no_envelope = r#"{"type":"object","schema":"sales"}"#;
    let stored = register("d", no_envelope, "");
    assert_eq!(stored["schema"], no_envelope);
    assert_eq!(
        register("e", &stored.to_string(), "JSON schema inside")["id"],
        stored["id"]
    );
}

#[test]
fn tool_and_console_name_a_schema_that_is_accepted_but_unsafe() {
    let console = Port::free();
    let (node, port) = node_with_registry(&[("kavka.console.listener", &format!("127.0.0.1:{console}"))]);
    let loose = order(&[r#"{"name":"note","type":"string","default":null}"#]);
    for (flag, code) in [("", 1), (" --allow-unsafe", 0)] {
        let checked = schemas(&node, &port, &format!("check s - --type avro{flag}"), &loose);
        assert!(
            checked.code == code && checked.stdout.contains("field note"),
            "{checked:?}"
        );
    }
    let mut visitor = Visitor::at(&console);
    let form = visitor.get("schema-register");
    let envelope = json!({ "schema": loose }).to_string();
    let fields = [("subject", "s"), ("type", "AVRO"), ("schema", envelope.as_str())];
    let checked = visitor
        .submit("schema-register", &form, &fields)
        .says(200, "not truly safe")
        .says(200, "field note");
    visitor.submit("schema-register", &checked, &fields).says(303, "");
}

#[test]
fn console_checks_before_it_saves_and_previews_a_deletion() {
    const FORM: &str = "schema-register?subject=orders";
    const DELETION: &str = "schema-delete?subject=orders";
    let console = Port::free();
    let address = format!("127.0.0.1:{console}");
    let (node, port) = node_with_registry(&[("kavka.console.listener", address.as_str())]);
    let mut visitor = Visitor::at(&console);
    visitor.get("topics").says(200, "./schemas");
    let [first, second, bad] = [order(&[ID]), order(&[ID, OPTIONAL]), order(&[ID, REQUIRED])];

    let form = visitor.get("schema-register").says(200, "Check the schema");
    let fields = [
        ("subject", "orders"),
        ("type", "AVRO"),
        ("schema", first.as_str()),
    ];
    let checked = visitor
        .submit("schema-register", &form, &fields)
        .says(200, "Save the schema");
    assert_eq!(Http::to(&port).get("/subjects"), json!([]));
    visitor.submit("schema-register", &checked, &fields).says(303, "");
    let stale_deletion = visitor.get(DELETION).says(200, "1 version");

    let form = visitor.get(FORM).says(200, "&quot;Order&quot;");
    let [good, bad] = [&second, &bad].map(|text| [("type", "AVRO"), ("schema", text.as_str())]);
    let checked = visitor.submit(FORM, &form, &good).says(200, "is compatible");
    assert!(!checked.html.contains("<b>"), "{checked:?}");
    // The verdict on one text does not hold for another.
    let refused = visitor
        .submit(FORM, &checked, &bad)
        .says(400, "is not compatible");
    assert!(refused.hidden_field("seen").is_none());
    visitor.submit(FORM, &checked, &good).says(303, "");
    visitor.get("schemas").says(200, "subject=orders");
    visitor
        .get("schema?subject=orders")
        .says(200, "BACKWARD")
        .says(200, "&lt;b&gt;");
    let difference = visitor
        .get("schema-diff?subject=orders&from=1&to=2")
        .says(200, "<ins ");
    assert!(!difference.html.contains("<del ") && !difference.html.contains("<b>"));

    let url = format!("http://127.0.0.1:{port}");
    let named = LoneConsole::start(&node, &["--read-only", "--schema-registry", &url]);
    let mut reader = Visitor::at(&named.1);
    let page = reader.get("schema?subject=orders").says(200, "Version 2");
    assert!(!page.html.contains("schema-delete") && !page.html.contains("schema-register"));
    reader.get(FORM).says(403, "read-only");
    let without = LoneConsole::start(&node, &[]);
    assert!(!Visitor::at(&without.1).get("topics").html.contains("./schemas"));
    let advice = Visitor::at(&without.1)
        .get("schemas")
        .says(404, "kavka.schema.registry.listener")
        .says(404, "kavka.console.schema.registry.url")
        .says(404, "--schema-registry");
    assert!(!advice.html.contains("deleted"), "{advice:?}");

    visitor
        .submit(DELETION, &stale_deletion, &[])
        .says(400, "has changed");
    let deletion = visitor.get(DELETION).says(200, "2 versions");
    visitor.submit(DELETION, &deletion, &[]).says(303, "");
    assert_eq!(Http::to(&port).get("/subjects"), json!([]));
}

/// The registry takes the users of the listener USERS. Returns the ports of the registry, of the console, and
/// of two listeners.
fn node_with_users(console_listener: &str, more: &[(&str, &str)]) -> (Node, [Port; 4]) {
    let (mut node, ports) = (Node::new(Vec::new(), more), [(); 4].map(|()| Port::free()));
    let [registry, console, users, other] = ports.each_ref().map(|port| format!("127.0.0.1:{port}"));
    let (broker, controller) = (node.address(), node.controller_address());
    let listeners = format!("PLAINTEXT://{broker},USERS://{users},OTHER://{other},CONTROLLER://{controller}");
    let passwords =
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=a user_app=b;";
    node.configure(&[
        ("listeners", listeners.as_str()),
        ("advertised.listeners", listeners.as_str()),
        (
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT,OTHER:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.users.plain.sasl.jaas.config", passwords),
        ("listener.name.other.plain.sasl.jaas.config", passwords),
        ("kavka.schema.registry.listener", registry.as_str()),
        ("kavka.schema.registry.broker.listener.name", "USERS"),
        ("kavka.console.listener", console.as_str()),
        ("kavka.console.broker.listener.name", console_listener),
    ]);
    node.start_again();
    (node, ports)
}

#[test]
fn tool_and_console_act_with_the_rights_of_their_user() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = [
        ("authorizer.class.name", authorizer),
        ("super.users", "User:admin;User:ANONYMOUS"),
    ];
    let (node, ports) = node_with_users("USERS", &settings);
    let run = |line: &str| schemas(&node, &ports[0], line, "");
    save(&node, "order.avsc", &order(&[ID]));
    save(
        &node,
        "admin.properties",
        "\u{feff}basic.auth.user.info=admin:a\r\n",
    );
    assert_fails(&run("list"), "basic.auth.user.info");
    for subject in ["orders-value", "secret-value"] {
        let printed = run(&format!(
            "register {subject} order.avsc --command-config admin.properties"
        ));
        assert_eq!(printed.code, 0, "{printed:?}");
    }
    let acl = "acls --add --allow-principal User:app --allow-host 127.0.0.1 --operation Read --topic orders";
    assert_eq!(tool::run(node.address(), acl).code, 0);

    let mut app = Visitor::at(&ports[1]).logged_in("app", "b");
    wait_until("the ACL applies", || {
        app.get("schemas").html.contains("orders-value")
    });
    assert!(!app.get("schemas").html.contains("secret-value"));
    app.get("schema?subject=secret-value").says(403, "Describe");
    let page = "schema-delete?subject=orders-value";
    let deletion = app.get(page).says(200, "1 version");
    app.submit(page, &deletion, &[]).says(403, "permission Delete");
}

#[test]
fn console_at_another_listener_gets_nothing_from_the_registry() {
    let (_node, ports) = node_with_users("PLAINTEXT", &[]);
    Visitor::at(&ports[1])
        .get("schemas")
        .says(403, "a login at the listener USERS");
    let (_node, ports) = node_with_users("OTHER", &[]);
    let mut namesake = Visitor::at(&ports[1]).logged_in("admin", "a");
    namesake.get("schemas").says(403, "a login at the listener USERS");
}

fn node_with_scram() -> (Node, [Port; 4]) {
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule required;";
    let scram = [
        (
            "listener.name.users.sasl.enabled.mechanisms",
            "PLAIN,SCRAM-SHA-256",
        ),
        ("listener.name.users.scram-sha-256.sasl.jaas.config", module),
    ];
    node_with_users("USERS", &scram)
}

#[test]
fn console_and_registry_refuse_the_next_request_after_a_new_password_or_a_deletion() {
    let (node, ports) = node_with_scram();
    let alter = |change: &str| {
        assert_eq!(
            tool::run(node.address(), &format!("configs --alter --user ada {change}")).code,
            0
        );
    };
    let set_password = |password: &str| alter(&format!("--add-config SCRAM-SHA-256=[password={password}]"));
    let log_in = |visitor: &mut Visitor, password| {
        let login = [
            ("user", "ada"),
            ("password", password),
            ("mechanism", "SCRAM-SHA-256"),
        ];
        visitor.send("POST", "login", &login).says(303, "");
        visitor.get("topics").says(200, "ada");
    };
    let is_let_in = |login: &str| Http::to(&ports[0]).with_login(login).get("/subjects").is_array();
    set_password("old");
    let (mut ada, mut earlier) = (Visitor::at(&ports[1]), Visitor::at(&ports[1]));
    log_in(&mut ada, "old");
    earlier.cookie = ada.cookie.clone();
    log_in(&mut ada, "old");
    assert_eq!(earlier.get("topics").status, 401);
    let form = ada.get("user-password");
    let namesake = [("user", "ada"), ("password", "x"), ("mechanism", "SCRAM-SHA-256")];
    ada.submit("user-password", &form, &namesake).says(400, "already");
    wait_until("the registry serves", || is_let_in("ada:old"));

    set_password("new");
    ada.get("topics").says(401, "no longer accept your login");
    assert!(!is_let_in("ada:old") && is_let_in("ada:new"));

    log_in(&mut ada, "new");
    alter("--delete-config SCRAM-SHA-256");
    assert!(!is_let_in("ada:new"));
    set_password("new");
    ada.get("topics").says(401, "no longer accept your login");
}

#[test]
fn export_ends_when_the_password_of_its_user_is_changed() {
    let (node, ports) = node_with_scram();
    let set_password = |password: &str| {
        let line = format!("configs --alter --user ada --add-config SCRAM-SHA-256=[password={password}]");
        assert_eq!(tool::run(node.address(), &line).code, 0);
    };
    set_password("old");
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "large", 1, &[]);
    // This is more than the sockets buffer, so the export waits for its reader.
    let batch = topic::batch(None, &["x".repeat(900_000)]);
    for _ in 0..20 {
        wait_until("a record is taken", || {
            topic::produce(&mut client, "large", 0, batch.clone()).is_ok()
        });
    }
    let mut ada = Visitor::at(&ports[1]);
    let login = [
        ("user", "ada"),
        ("password", "old"),
        ("mechanism", "SCRAM-SHA-256"),
    ];
    wait_until("the user can log in", || {
        ada.send("POST", "login", &login).status == 303
    });

    let host = format!("127.0.0.1:{}", ada.port);
    let request = format!(
        "GET /records-export?topic=large HTTP/1.1\r\nHost: {host}\r\nCookie: {}\r\nConnection: close\r\n\r\n",
        ada.cookie
    );
    let (mut download, mut status) = (TcpStream::connect(&host).unwrap(), [0; 12]);
    download.write_all(request.as_bytes()).unwrap();
    download.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    // A record shows that the export has logged in. Otherwise it would end by itself.
    download.read_exact(&mut [0; 65_536]).unwrap();
    set_password("new");
    wait_until("the export is cut", || {
        node.output().contains("an export is cut short")
    });

    let mut file = Vec::new();
    // The console breaks the connection, which may show as an error.
    let _ = download.read_to_end(&mut file);
    let end = String::from_utf8_lossy(&file[file.len() - 200..]);
    assert!(
        end.contains(r#"{"incomplete":"The brokers no longer accept your login."}"#),
        "{end}"
    );
    assert!(
        !end.ends_with("\r\n0\r\n\r\n"),
        "the download looks complete: {end}"
    );
    assert_eq!(ada.get("topics").status, 401);
}

#[test]
fn login_of_a_profile_does_not_go_to_the_registry_of_the_variable() {
    let (node, ports) = node_with_users("USERS", &[]);
    let login = "basic.auth.user.info=admin:a";
    save(&node, "order.avsc", &order(&[ID]));
    save(&node, "admin.properties", login);
    let line = "register orders-value order.avsc --command-config admin.properties";
    assert_eq!(schemas(&node, &ports[0], line, "").code, 0);
    topic::create(&mut Client::connect(node.address()), "orders", 1, &[]);
    let (home, url) = (
        tempfile::tempdir().unwrap(),
        format!("http://127.0.0.1:{}", ports[0]),
    );
    std::fs::create_dir(home.path().join("kavka")).unwrap();
    let is_let_in = |own_url: &str| {
        let profile = format!("bootstrap.servers={}\n{login}\n{own_url}\n", node.address());
        std::fs::write(home.path().join("kavka/shop.properties"), profile).unwrap();
        let mut command = kavka_command(&[]);
        command.args("console-producer --profile shop --topic orders --value-schema orders-value".split(' '));
        command
            .env("XDG_CONFIG_HOME", home.path())
            .env("SCHEMA_REGISTRY_URL", &url);
        command.output().unwrap().status.success()
    };
    assert!(is_let_in(&format!("schema.registry.url={url}")));
    assert!(!is_let_in("") && !is_let_in("schema.registry.url="));
}

#[test]
fn record_has_the_schema_of_its_own_context() {
    let (node, port) = node_with_registry(&[]);
    let mut http = Http::to(&port);
    for (subject, field) in [("stock-value", ID), (":.eu:pay-value", REQUIRED)] {
        let body = json!({ "schema": order(&[field]) });
        assert_eq!(
            http.ask(&format!("POST /subjects/{subject}/versions"), &body)["id"],
            1
        );
    }
    let run = |line: &str, stdin: &str| {
        let line = format!("{line} --schema-registry http://127.0.0.1:{port}");
        tool::run_with_stdin(node.address(), &line, stdin.as_bytes())
    };
    let send = |flags: &str, stdin: &str| run(&format!("console-producer --topic {flags}"), stdin);
    let (id, price) = (r#"{"id":1}"#, r#"{"price":2}"#);
    assert_eq!(send("stock --value-schema stock-value", id).code, 0);
    assert_eq!(send("pay --value-schema :.eu:pay-value", price).code, 0);
    let both = run(
        "console-consumer --include stock|pay --from-beginning --exit-at-end",
        "",
    );
    assert!(
        both.stdout.contains(id) && both.stdout.contains(price),
        "{both:?}"
    );

    let found = run("search --topic pay --field price=2 --output json", "");
    let edited = found.stdout.replace(price, r#"{"price":3}"#);
    assert_eq!(send("pay --input json", &edited).code, 0);
    assert!(run("search --topic pay", "").stdout.contains(r#"{"price":3}"#));
    assert!(
        send("stock --input json", &edited)
            .stderr
            .contains("means another schema")
    );
    assert_fails(
        &send("pay --value-schema stock-value", id),
        "means another schema",
    );

    let console = LoneConsole::start(&node, &["--schema-registry", &format!("http://127.0.0.1:{port}")]);
    let (mut visitor, page) = (Visitor::at(&console.1), "produce?topic=pay&partition=0&offset=0");
    let form = visitor.get(page).says(200, "price");
    let fields = [
        ("value", id),
        ("value-format", "schema"),
        ("value-schema", "1"),
        ("to", "stock"),
    ];
    visitor
        .submit(page, &form, &fields)
        .says(400, "means another schema");
}

#[test]
fn schema_with_a_rule_for_writing_encodes_only_on_demand() {
    let console = Port::free();
    let (node, port) = node_with_registry(&[("kavka.console.listener", &format!("127.0.0.1:{console}"))]);
    topic::create(&mut Client::connect(node.address()), "cards", 1, &[]);
    let (mut http, mut visitor) = (Http::to(&port), Visitor::at(&console));
    let send = |flags: &str, stdin: &str| {
        let line =
            format!("console-producer --topic cards --schema-registry http://127.0.0.1:{port} {flags}");
        tool::run_with_stdin(node.address(), &line, stdin.as_bytes())
    };
    for (subject, kind, mode, is_disabled, is_refused) in [
        ("a", "domainRules", "WRITEREAD", false, true),
        ("b", "encodingRules", "WRITE", false, true),
        ("c", "domainRules", "WRITE", true, false),
        ("d", "domainRules", "READ", false, false),
        ("e", "migrationRules", "UPGRADE", false, false),
    ] {
        let rule = json!({ "name": "mask-it", "type": "ENCRYPT", "mode": mode, "disabled": is_disabled });
        let body = json!({ "schema": "\"int\"", "ruleSet": { kind: [rule] } });
        let id = http.ask(&format!("POST /subjects/{subject}/versions"), &body)["id"].take();
        let mut flags = format!("--value-schema {subject}");
        if is_refused {
            assert_fails(&send(&flags, "7"), "mask-it");
            let line = json!({ "value": { "schema": id, "data": 7 } }).to_string();
            assert!(send("--input json", &line).stderr.contains("mask-it"));
            let id = json!({ "format": "hex", "data": format!("{:010x}", id.as_u64().unwrap()) });
            let headers = json!([{ "key": "__value_schema_id", "value": id }]);
            let line = json!({ "headers": headers, "value": { "format": "json", "data": 7 } }).to_string();
            assert!(send("--input json", &line).stderr.contains("mask-it"));
            let form = visitor.get("produce?topic=cards");
            let fields = [
                ("value", "7"),
                ("value-format", "schema"),
                ("value-schema", subject),
            ];
            visitor
                .submit("produce?topic=cards", &form, &fields)
                .says(400, "mask-it");
            flags += " --ignore-rules";
        }
        assert_eq!(send(&flags, "7").code, 0);
    }
    assert_eq!(topic::read_all(node.address(), "cards", 0).len(), 5);
}

#[test]
fn console_names_what_a_change_gives_up() {
    let console = Port::free();
    let address = format!("127.0.0.1:{console}");
    let (node, port) = node_with_registry(&[("kavka.console.listener", address.as_str())]);
    save(&node, "order.avsc", &order(&[ID]));
    assert_eq!(schemas(&node, &port, "register orders order.avsc", "").code, 0);
    let mut visitor = Visitor::at(&console);
    visitor
        .get("topic-delete?name=_schemas")
        .says(200, "the schemas of the registry");
    let local = visitor.get("config-preview?topic=_schemas&key=local.retention.ms&value=1000");
    assert!(!local.says(200, "Afterwards").html.contains("does not come back"));
    visitor
        .get("config-preview?topic=_schemas&key=remote.storage.enable&value=false")
        .says(200, "that only tiered storage has");
}
