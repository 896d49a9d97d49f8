//! `kavka init`: its files, its refusals, and clusters on loopback. `compat-tests/security/secured-cluster`
//! has those on several hosts, with stock clients.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::support::node::{kavka_command, program, wait_until};
use crate::support::ports::Port;

const AS_ADMIN: &str = "--command-config c/admin/profile.properties";

/// A folder in which commands are typed. The cluster is always `c`.
pub(super) struct Desk {
    folder: tempfile::TempDir,
    nodes: BTreeMap<&'static str, Child>,
    ports: Vec<Port>,
}

impl Desk {
    pub(super) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(program(), folder.path().join("kavka")).unwrap();
        Self {
            folder,
            nodes: BTreeMap::new(),
            ports: Vec::new(),
        }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn shell(&self, line: &str) -> Command {
        let (mut shell, model) = (Command::new("sh"), kavka_command(&[]));
        shell
            .env_clear()
            .envs(model.get_envs().filter_map(|(name, value)| Some((name, value?))));
        shell
            .current_dir(&self.folder)
            .args(["-ec", &format!("umask 0; PATH=\"$PWD:$PATH\"; {line}")]);
        shell
    }

    fn attempt(&self, line: &str) -> Result<String, String> {
        let output = self.shell(line).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() {
            Ok(printed)
        } else {
            Err(printed)
        }
    }

    #[track_caller]
    pub(super) fn run(&self, line: &str) -> String {
        self.attempt(line).unwrap()
    }

    #[track_caller]
    fn fails(&self, line: &str, words: &str) {
        let printed = self.attempt(line).unwrap_err();
        assert!(printed.contains(words), "{line}: {printed}");
    }

    #[track_caller]
    pub(super) fn refuses(&self, flags: &str, words: &str) {
        let before = files_below(&self.path("c"));
        self.fails(&format!("kavka init {flags} c"), words);
        assert!(
            before == files_below(&self.path("c")),
            "{flags} has changed something"
        );
    }

    fn setting(&self, node: u32, key: &str) -> String {
        let path = self.path(&format!("c/node-{node}/server.properties"));
        kavka_config::properties::read(&path).unwrap()[key].clone()
    }

    /// An entry of `--hosts`, whose four ports belong to this test.
    fn free_host(&mut self) -> String {
        loop {
            let ports = [(); 4].map(|()| Port::free());
            if ports
                .windows(2)
                .all(|pair| pair[0].number() + 1 == pair[1].number())
            {
                let host = format!("127.0.0.1:{}", ports[0]);
                self.ports.extend(ports);
                return host;
            }
        }
    }

    fn start(&mut self, node: &'static str) {
        let log = File::create(self.path(&format!("{node}.log"))).unwrap();
        let mut shell = self.shell(&format!("exec c/{node}/start 2>&1"));
        self.nodes.insert(node, shell.stdout(log).spawn().unwrap());
    }

    fn kill(&mut self, node: &str) {
        let mut process = self.nodes.remove(node).unwrap();
        process.kill().unwrap();
        process.wait().unwrap();
    }

    fn wait_for_line(&self, node: &str, words: &str) {
        wait_until(words, || self.read(&format!("{node}.log")).contains(words));
    }

    fn wait_until_ready(&self, host: &str) {
        let line = format!("kavka health --ready --bootstrap-server {host} {AS_ADMIN}");
        wait_until(&line, || self.attempt(&line).is_ok());
    }

    /// Writes a folder for `--certificates`. The certificate of the host `old` has ended.
    fn company(&self, name: &str) {
        let write = |file: &str, text: String| fs::write(self.path(name).join(file), text).unwrap();
        fs::create_dir(self.path(name)).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        write("ca.crt", authority.pem() + &authority.key().serialize_pem());
        for (host, year) in [("a", 2100), ("b", 2100), ("bare", 2100), ("old", 2020)] {
            let (mut params, key) = (
                CertificateParams::new([host.to_owned()]).unwrap(),
                KeyPair::generate().unwrap(),
            );
            if host == "bare" {
                params.subject_alt_names.clear();
                params.distinguished_name.push(DnType::CommonName, host);
            }
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            write(
                &format!("{host}.crt"),
                params.signed_by(&key, &authority).unwrap().pem(),
            );
            write(&format!("{host}.key"), key.serialize_pem());
        }
    }
}

impl Drop for Desk {
    fn drop(&mut self) {
        for node in Vec::from_iter(self.nodes.keys().copied()) {
            self.kill(node);
            println!("{node}:\n{}", self.read(&format!("{node}.log")));
        }
    }
}

/// Each file with its text, and each folder with an empty one.
fn files_below(path: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(path).into_iter().flatten() {
        let path = entry.unwrap().path();
        found.extend(files_below(&path));
        found.insert(path.clone(), fs::read_to_string(path).unwrap_or_default());
    }
    found
}

#[test]
fn later_runs_only_add_files_and_secrets_stay_in_their_places() {
    let desk = Desk::new();
    let mut printed = desk.run("kavka init --hosts a,b,c c");
    let before = files_below(&desk.path("c"));
    for flags in [
        "--add --hosts d",
        "--replace 1",
        "--renew",
        "--renew --valid-for P30D",
        "--user app",
    ] {
        printed += &desk.run(&format!("kavka init {flags} c"));
    }
    assert!(printed.contains("expire on 2") && !printed.contains("Warning"));
    assert!(
        desk.run("kavka init --renew --valid-for 6m c")
            .contains("six minutes")
    );
    assert!(
        desk.run("kavka init --renew --valid-for 3y c")
            .contains("825 days")
    );
    let after = files_below(&desk.path("c"));
    assert!(before.iter().all(|(path, text)| after[path] == *text));
    let (key, password) = (desk.read("c/admin/cluster-ca.key"), desk.read("c/admin/password"));
    for (path, text) in &after {
        assert_eq!(
            path.metadata().unwrap().permissions().mode() & 0o077,
            0,
            "{path:?}"
        );
        let has_secret_of_admin = text.contains(&key) || text.contains(password.trim());
        assert!(
            !has_secret_of_admin || path.starts_with(desk.path("c/admin")),
            "{path:?}"
        );
        let may_found = path.ends_with("founding-permit") || text.contains("founding-permit");
        assert!(!may_found || path.starts_with(desk.path("c/node-1")), "{path:?}");
    }
    assert!(!desk.path("c/node-1-replacement-1/admin.scram").exists());
    assert_ne!(
        desk.read("c/node-4/internal.pem"),
        desk.read("c/renewal-2/node-4/internal.pem")
    );
    assert_eq!(
        desk.read("c/node-1/server.properties"),
        desk.read("c/node-1-replacement-1/server.properties")
    );

    printed += &desk.run("sh -x c/node-1/format; kavka init --hosts a,b,c other");
    // The metadata holds the keys of the users.
    assert_eq!(desk.run("find c/node-1/data -prune -perm 700"), "c/node-1/data\n");
    let login = desk.setting(4, "listener.name.internal.plain.sasl.jaas.config");
    let of_nodes = login.split('"').nth(3).unwrap();
    for secret in [
        of_nodes,
        password.trim(),
        desk.read("c/user-app/password").trim(),
        "storedKey",
        "salt",
    ] {
        assert!(!printed.contains(secret), "{printed}");
        assert!(!desk.read("other/admin/cluster-1.json").contains(secret));
    }
}

#[test]
fn layouts_get_their_roles_ports_and_replicas() {
    for (flags, controllers, replicas) in [
        ("--hosts A", "a:9093", "1"),
        ("--hosts a,b", "a:9093", "2"),
        ("--hosts a,a,a", "a:9093,a:9193,a:9293", "3"),
        ("--hosts a,a,b,b,c", "a:9093,b:9093,c:9093", "3"),
        ("--hosts a,b,c,d,e --racks x,x,y,y,z", "a:9093,c:9093,e:9093", "3"),
        ("--controllers a,b,c --hosts a,b", "a:9093,b:9093,c:9093", "2"),
        (
            "--hosts 'fd00::1:2,[fd00::2]:7000,192.0.2.1'",
            "[fd00::1:2]:9093,[fd00::2]:7001,192.0.2.1:9093",
            "3",
        ),
    ] {
        let desk = Desk::new();
        desk.run(&format!(
            "kavka init {flags} c; for node in c/node-*; do $node/format; done"
        ));
        assert_eq!(
            desk.setting(1, "controller.quorum.bootstrap.servers"),
            controllers
        );
        // A small cluster chooses nothing for its users' topics, so that it can grow.
        let file = desk.read("c/node-1/server.properties");
        for line in ["\ndefault.replication.factor=", "\nmin.insync.replicas="] {
            assert_eq!(file.contains(line), replicas == "3", "{file}");
        }
        let topics = if replicas == "3" {
            "default"
        } else {
            "offsets.topic"
        };
        assert_eq!(desk.setting(1, &format!("{topics}.replication.factor")), replicas);
    }
}

#[test]
fn later_nodes_inherit_what_was_set() {
    let desk = Desk::new();
    for (setting, words) in [
        ("log.retention.hour=1", "log.retention.hour"),
        ("log.retention.hours=long", "would not start"),
        ("log.retention.hours", "KEY=VALUE"),
        ("node.id=7", "has its own"),
    ] {
        desk.refuses(&format!("--hosts a --set {setting}"), words);
    }
    let settings = "--set log.retention.hours=8760 --set 'super.users=User:admin;User:kavka-node;User:a,b'";
    desk.run(&format!("kavka init --controllers x --hosts a {settings} c"));
    let printed = desk.run("kavka init --add --hosts b --set num.partitions=6 c; kavka init --replace 2 c");
    assert!(printed.contains("the same num.partitions"), "{printed}");
    desk.run("mv c/node-2 old; mv c/node-2-replacement-1 c/node-2");
    for node in 1..=3 {
        assert_eq!(desk.setting(node, "log.retention.hours"), "8760");
        assert!(desk.setting(node, "super.users").ends_with("User:a,b"));
    }
    assert_eq!(desk.setting(2, "num.partitions"), "6");
}

#[test]
fn only_a_new_cluster_looks_after_itself() {
    let desk = Desk::new();
    desk.run("kavka init --hosts a,b,c c; rm c/node-1/founding-permit");
    let printed = desk.run("kavka init --add --hosts d c; kavka init --replace 2 c");
    assert!(printed.contains("Self-healing fills"), "{printed}");
    desk.run("rm -r c/node-2; mv c/node-2-replacement-1 c/node-2");
    for node in 1..=4 {
        assert_eq!(desk.setting(node, "kavka.self.healing"), "on");
    }
    assert_eq!(desk.setting(2, "leader.imbalance.check.interval.seconds"), "30");

    // This is what an earlier version has written.
    desk.run("kavka init --hosts a,b,c old; rm old/node-1/founding-permit");
    let roster = desk.read("old/admin/cluster-1.json");
    let roster = roster
        .replace("\"looks_after_itself\": true,", "")
        .replace("\"removed_ids\": [],", "");
    fs::write(desk.path("old/admin/cluster-1.json"), roster).unwrap();
    desk.run("rm -r old/node-*; kavka init --renew --extra-names x old; kavka init --replace 1 old");
    assert!(
        desk.run("kavka init --add --both-roles --hosts d old")
            .contains("kavka balance")
    );
    for node in ["node-1-replacement-1", "node-4"] {
        let file = desk.read(&format!("old/{node}/server.properties"));
        assert!(!file.contains("healing") && !file.contains("imbalance"), "{file}");
    }
}

#[test]
fn replacement_keeps_the_edits_of_the_old_file() {
    let desk = Desk::new();
    desk.run("kavka init --hosts a c; rm c/node-1/founding-permit");
    desk.run("kavka init --add --both-roles --hosts b,c c");
    let roster = desk
        .read("c/admin/cluster-2.json")
        .replace("\"replicas\": 1", "\"replicas\": 3");
    fs::write(desk.path("c/admin/cluster-2.json"), roster).unwrap();
    let edits = "kavka.schema.registry.listener=https://:8081 kavka.self.healing=off log.dirs=/a,/b";
    desk.run(&format!("printf '%s\\n' {edits} >> c/node-1/server.properties"));
    let printed = desk.run("kavka init --replace 1 c");
    for words in ["ends with your edits", "the values of log.dirs in"] {
        assert!(printed.contains(words), "{printed}");
    }
    let file = "c/node-1-replacement-1/server.properties";
    desk.run(&format!("echo num.partitions=many >> {file}"));
    let printed = desk.run("! kavka init --replace 1 c 2>&1");
    assert!(printed.contains("Correct your edits"), "{printed}");
    let edited = desk
        .read(file)
        .replace("=many", "=6")
        .replace("\nsuper.users=", "\n#");
    fs::write(desk.path(file), edited).unwrap();
    let printed = desk.run("kavka init --replace 1 --hosts d --data-dir /new c");
    assert!(printed.contains("has super.users, which"), "{printed}");
    desk.run("rm -r c/node-1; mv c/node-1-replacement-2 c/node-1");
    for (key, value) in [
        ("kavka.schema.registry.listener", "https://:8081"),
        ("kavka.self.healing", "off"),
        ("num.partitions", "6"),
        ("log.dirs", "/new/node-1"),
        ("controller.quorum.bootstrap.servers", "d:9093,b:9093,c:9093"),
    ] {
        assert_eq!(desk.setting(1, key), value);
    }
    assert!(!desk.read("c/node-1/server.properties").contains("offsets.topic"));
}

#[test]
fn added_node_gets_the_edits_that_the_other_files_share() {
    let desk = Desk::new();
    desk.run("kavka init --hosts a,b,c --set num.partitions=2 c; rm c/node-1/founding-permit");
    let edits = "message.max.bytes=5000000 num.partitions=6 log.retention.hours=1 log.dirs=/a,/b \
        kavka.metrics.listener=:9404 kavka.schema.registry.listener=https://:8081";
    desk.run(&format!(
        "for file in c/node-*/server.properties; do printf '%s\\n' {edits} >> $file; \
         grep -v ^kavka.protected.topics= $file > edited; mv edited $file; done"
    ));
    desk.run("echo num.io.threads=3 >> c/node-2/server.properties");
    let printed = desk.run("kavka init --add --hosts d,a --controllers e --set log.retention.hours=2 c");
    assert!(
        printed.contains("node-5 does not have your edits of log.dirs, num.io.threads,"),
        "{printed}"
    );
    let has = |node: u32, key: &str| {
        desk.read(&format!("c/node-{node}/server.properties"))
            .contains(key)
    };
    for node in 4..=6 {
        let keys = [
            "message.max.bytes",
            "num.partitions",
            "log.retention.hours",
            "log.dirs",
        ];
        assert_eq!(
            keys.map(|key| desk.setting(node, key)),
            ["5000000", "6", "2", "data"]
        );
        assert!(!has(node, "num.io.threads") && !has(node, "kavka.protected.topics"));
    }
    // Node 6 shares its host with node 1.
    assert!(has(5, "kavka.metrics.listener") && !has(6, "kavka.metrics.listener"));
}

#[test]
fn removed_node_is_forgotten_but_keeps_its_id_and_its_data() {
    let desk = Desk::new();
    desk.run("kavka init --hosts a,b,c,d c; c/node-4/format");
    let before = files_below(&desk.path("c"));
    let printed = desk.run("kavka init --remove 4 c");
    for words in [
        "kavka retire --node 4",
        " bootstrap.servers=a:9092,b:9092,c:9092\n",
    ] {
        assert!(printed.contains(words), "{printed}");
    }
    assert!(!printed.contains("controller.quorum") && !printed.contains("expire"));
    let after = files_below(&desk.path("c"));
    assert!(before.iter().all(|(path, text)| after[path] == *text));
    desk.refuses("--remove 4", "has been removed");
    desk.refuses("--replace 4", "has been removed");
    desk.refuses("--remove 9", "no node 9");
    desk.refuses("--remove 2 --renew", "be used with");
    desk.refuses("--remove 1", "second quorum");
    desk.refuses("--remove 2", "second quorum");

    let printed = desk.run("rm c/node-1/founding-permit; kavka init --remove 1 c");
    for words in ["quorum.bootstrap.servers=b:9093,c:9093\n", "ask for 3 replicas"] {
        assert!(printed.contains(words), "{printed}");
    }
    desk.run("kavka init --add --hosts d c; kavka init --renew c; kavka init --user app c");
    assert_eq!(desk.run("ls c/renewal-1"), "node-2\nnode-3\nnode-5\n");
    assert_eq!(
        desk.setting(5, "controller.quorum.bootstrap.servers"),
        "b:9093,c:9093"
    );
    assert!(
        desk.read("c/user-app/java.properties")
            .contains("=b:9092,c:9092,d:9092\n")
    );
    // Node 2 is now the first controller, but that gives it no permit.
    desk.run("kavka init --replace 2 c; ! grep -r founding-permit c/node-2-replacement-1");

    desk.run("kavka init --remove 2 c");
    desk.refuses("--remove 3", "only controller");
    desk.run("kavka init --add --controllers x c; kavka init --remove 3 c");
    desk.refuses("--remove 5", "only broker");
}

#[test]
fn refusal_changes_nothing() {
    let desk = Desk::new();
    for host in [
        "a,", "a_b", "'a b'", "../a", "0.0.0.0", "a:x", "kafka.1", "'a\nb=c'",
    ] {
        desk.refuses(&format!("--hosts {host}"), "is not a host name");
    }
    desk.refuses("--hosts a:65533", "must lie between");
    desk.refuses("--hosts a:9000,a:9003", "overlap");
    desk.refuses("--hosts a,localhost", "loopback");
    desk.refuses("--hosts a,b --racks x", "one rack for each");
    desk.refuses("--hosts a --data-dir /x,/y", "one absolute path");
    desk.refuses("--hosts a --valid-for 9999y", "ten years");
    desk.refuses("--hosts a --valid-for 365", "with a unit");
    desk.refuses("--renew", "has made the cluster");
    desk.run("mkdir c; ln -s elsewhere c/node-2");
    desk.refuses("--hosts a,b", "Nothing was changed");

    desk.run("rm c/node-2; kavka init --hosts a --racks x c; kavka init --user app c");
    desk.refuses("--hosts a", "nothing is overwritten");
    desk.refuses("--user app", "Nothing was changed");
    desk.refuses("--user kavka-node", "super user");
    desk.refuses("--user ../x", "must begin with");
    desk.refuses("--add --hosts b", "one rack for each");
    desk.refuses("--add --controllers b", "second quorum");
    desk.refuses("--replace 1 --hosts b", "second quorum");
    desk.refuses("--replace 2", "no node 2");
    desk.run("kavka init --hosts a other; cp other/admin/cluster-ca.key c/admin");
    desk.refuses("--renew", "Nodes would refuse");
}

#[test]
fn certificates_of_a_company_are_checked_and_serve_only_clients() {
    let desk = Desk::new();
    desk.company("acme");
    desk.company("other");
    desk.run("cp acme/a.crt acme/x.crt; cp acme/a.key acme/x.key; cp acme/a.crt acme/y.crt; cp acme/b.key acme/y.key");
    desk.refuses("--hosts a,x --certificates acme", "not for x");
    desk.refuses("--hosts a,y --certificates acme", "does not belong");
    desk.refuses("--hosts a,old --certificates acme", "is valid only from");
    assert!(
        desk.run("kavka init --hosts bare --certificates acme d")
            .contains("no subjectAltName")
    );
    assert!(
        !desk
            .run("kavka init --hosts a --certificates acme c")
            .contains("Warning")
    );
    desk.refuses("--add --hosts b", "needs --certificates");
    desk.refuses(
        "--add --hosts b --certificates other",
        "Clients could not connect",
    );
    desk.run("kavka init --add --hosts b --certificates acme c");
    assert!(
        desk.read("c/node-2/external.pem")
            .ends_with(&desk.read("acme/b.crt"))
    );
    assert_eq!(
        desk.read("c/node-2/internal-ca.crt"),
        desk.read("c/admin/cluster-ca.crt")
    );
    let trusted = desk.read("c/admin/ca.crt");
    assert!(desk.read("acme/ca.crt").starts_with(&trusted) && !trusted.contains("PRIVATE KEY"));

    assert!(desk.run("kavka init --renew c").contains("is not renewed"));
    assert_eq!(
        desk.run("ls c/renewal-1/node-1"),
        "external-ca.crt\ninternal.pem\n"
    );
    desk.refuses("--renew --certificates other", "none of the running brokers");
    desk.run("cat c/admin/ca.crt >> other/ca.crt");
    desk.run("kavka init --renew --certificates other c; kavka init --user app c");
    for folder in ["renewal-2/admin", "user-app"] {
        let both = desk.read(&format!("c/{folder}/ca.crt"));
        assert!(both.ends_with(&trusted) && both.matches("BEGIN").count() == 2);
    }
}

#[test]
fn renewal_asks_for_a_restart_only_where_a_subject_or_a_name_changes() {
    let desk = Desk::new();
    desk.company("acme");
    desk.company("other");
    desk.run("kavka init --hosts a c; cat c/admin/ca.crt >> acme/ca.crt; cat acme/ca.crt >> other/ca.crt");
    assert!(!desk.run("kavka init --renew c").contains("restart"));
    let switched = desk.run("kavka init --renew --certificates acme c");
    assert!(switched.contains("restart the brokers"), "{switched}");
    // The first of these keeps the authorities, and the second changes them.
    for company in ["acme", "other"] {
        let printed = desk.run(&format!("kavka init --renew --certificates {company} c"));
        assert!(printed.contains("loads them within seconds"), "{printed}");
        assert!(printed.contains("another subject or fewer names"), "{printed}");
        assert!(!printed.contains("restart the brokers"), "{printed}");
    }
}

#[test]
fn one_node_serves_an_application_and_founds_only_once() {
    let mut desk = Desk::new();
    let host = desk.free_host();
    desk.run(&format!(
        "kavka init --hosts {host} c; kavka init --user app c; c/node-1/format"
    ));
    desk.start("node-1");
    desk.wait_until_ready(&host);
    desk.run(&format!(
        "kavka configs {AS_ADMIN} --alter --user app --add-config-file c/user-app/scram.properties"
    ));
    desk.run(&format!(
        "kavka topics {AS_ADMIN} --create --topic _schemas --config cleanup.policy=compact"
    ));
    desk.fails(
        &format!("kavka topics {AS_ADMIN} --delete --topic _schemas"),
        "kavka.protected.topics",
    );
    for command in [
        "topics --create --topic __debezium-heartbeat",
        "configs --alter --broker-defaults --add-config log.retention.ms=86400000",
        "topics --delete --topic __debezium-heartbeat",
    ] {
        desk.run(&format!("kavka {command} {AS_ADMIN}"));
    }
    desk.fails(
        "kavka topics --command-config c/user-app/java.properties --create --topic t",
        "Authorization failed",
    );

    desk.kill("node-1");
    desk.run("test ! -e c/node-1/data/.kavka_may_found; rm -r c/node-1/data");
    desk.fails("c/node-1/start", "run ./format in its directory");
    desk.fails(
        "cd c/node-1; mv format saved; ./start",
        "--no-initial-controllers",
    );
    assert!(desk.run("c/node-1/saved").contains("permit is used up"));
    desk.run("echo initial.broker.registration.timeout.ms=500 >> c/node-1/server.properties");
    desk.start("node-1");
    desk.wait_for_line("node-1", "keeps waiting");
    assert!(!desk.read("node-1.log").contains("founds it"));
}

#[test]
fn copy_of_the_first_folder_founds_no_second_quorum() {
    let mut desk = Desk::new();
    let hosts = [(); 3].map(|()| desk.free_host());
    desk.run(&format!(
        "kavka init --hosts {} c; cp -r c/node-1 c/copy",
        hosts.join(",")
    ));
    desk.fails(
        "c/node-2/format --founding-permit ../copy/founding-permit",
        "names first",
    );
    for node in ["node-1", "node-2", "node-3"] {
        desk.run(&format!("c/{node}/format"));
        desk.start(node);
    }
    hosts.iter().for_each(|host| desk.wait_until_ready(host));
    desk.run(&format!("kavka topics {AS_ADMIN} --create --topic kept"));
    for node in ["node-1", "node-2", "node-3"] {
        desk.kill(node);
    }

    // Two new disks would be a majority, and at first the only node that knows better is down.
    desk.run("mv c/node-2/data saved; c/node-2/format; c/copy/format");
    desk.start("node-2");
    desk.start("copy");
    desk.wait_for_line("copy", "asks the others");
    desk.start("node-3");
    desk.wait_for_line("copy", "joins that quorum");

    desk.kill("node-2");
    desk.run("rm -r c/node-2/data; mv saved c/node-2/data");
    desk.start("node-2");
    desk.wait_until_ready(&hosts[0]);
    assert_eq!(desk.run(&format!("kavka topics {AS_ADMIN} --list")), "kept\n");
}
