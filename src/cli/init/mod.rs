//! `kavka init` writes the folders of a secured cluster. It contacts no host and overwrites nothing.
//!
//! ```text
//! mod            the flags
//! actions        makes a cluster, adds, replaces or removes a node, renews certificates, makes a login
//! layout         gives hosts their ids, roles and ports
//! roster         what later runs need to know
//! certificates   the cluster's own authority
//! company        reads and checks a company's certificates
//! node_files     server.properties and the two scripts
//! own_settings   what `--set` and the operator's edits add to server.properties
//! shared_edits   which of those edits an added node gets
//! client_files   the settings of clients
//! output         writes new files, all or none
//! ```
//!
//! The *roster* lists the cluster's id, its passwords, its nodes and the settings of `--set`. It stays in the
//! administrator's folder.
//!
//! A node gets in at another only with both a certificate of the cluster's own authority and the nodes'
//! password. No list of names has to grow when a node is added. A company's authority vouches for brokers
//! only towards clients, so none of its other certificates can pose as a node and be sent that password.
//!
//! Every node is formatted to join a quorum. Only node 1 of a new cluster can found one, as
//! `founding_permit.rs` describes.

mod actions;
mod certificates;
mod client_files;
mod company;
mod layout;
mod node_files;
mod output;
mod own_settings;
mod roster;
mod shared_edits;

use std::path::Path;

use clap::{Arg, Command, ValueHint};

use kavka_shell::flags::{switch, value};
use kavka_shell::{Call, Flags, Syntax, Tool, ToolResult, misuse, say};
use output::NewFiles;

pub(super) const TOOLS: &[Tool] = &[Tool {
    name: "init",
    classes: &[],
    summary: "writes the directories of a secured cluster, adds a node, renews certificates",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: false,
    flags,
    main: |call| Box::pin(async { run(call) }),
}];

const EXAMPLES: &str = "\
It contacts no host and overwrites nothing. The guide is docs/guides/secured-cluster.md.

  kavka init --hosts host1,host2,host3 prod
  kavka init --user orders prod
  kavka init --add --hosts host4 prod
  kavka init --remove 4 prod
  kavka init --renew prod";

fn flags(command: Command) -> Command {
    let folder = Arg::new("folder").value_name("DIR").required(true);
    let hosts = "Creates a broker for each entry. Without --controllers, three of them are also \
         controllers, or one if there are fewer. A host may be repeated. PORT is the first of the node's \
         four ports.";
    let data = "Each node keeps its data in PATH/node-ID. The default is `data` in the node's directory.";
    let company = "Presents your company's certificates to clients. CERT_DIR has ca.crt, and HOST.crt and \
         HOST.key for each broker, as PEM, DER, PKCS#7 or PKCS#12. HOST.password decrypts them.";
    let names = "Further names in the certificate that each broker presents to clients, such as that of a load \
         balancer. Later runs keep them, and --renew can add more.";
    let later = [
        switch("add", "Adds the nodes of --hosts and --controllers."),
        switch("both-roles", "With --add, the brokers are also controllers."),
        value(
            "replace",
            "ID",
            "Writes a new directory for this node. --hosts moves it to another host.",
        ),
        value(
            "remove",
            "ID",
            "Forgets this node, and deletes nothing. Run `kavka retire --node ID` first.",
        ),
        switch("renew", "Writes new keys and certificates for all nodes."),
        value(
            "user",
            "NAME",
            "Writes a password and the settings for an application.",
        ),
    ];
    let command = command.after_help(EXAMPLES).args([
        folder
            .help(
                "The output directory. It gets a subdirectory for each node, and one for the administrator.",
            )
            .value_hint(ValueHint::DirPath),
        value("hosts", "HOST[:PORT],...", hosts),
        value(
            "controllers",
            "HOST[:PORT],...",
            "Creates a dedicated controller for each entry.",
        ),
        value("racks", "RACK,...", "The rack of each entry of --hosts."),
        value("data-dir", "PATH", data),
        value(
            "set",
            "KEY=VALUE",
            "Puts a setting into the file of each node, also of those that are added or replaced later. It may \
             be repeated.",
        ),
        value("certificates", "CERT_DIR", company).value_hint(ValueHint::DirPath),
        value("extra-names", "NAME,...", names),
        value(
            "valid-for",
            "DURATION",
            "How long new certificates are valid. The default is 730d.",
        ),
    ]);
    command.args(later.map(|flag| flag.help_heading("Later, with the same DIR")))
}

fn run(call: &Call) -> ToolResult {
    let flags = &call.flags;
    refuse_flags_without_effect(flags)?;
    let mut files = NewFiles::below(Path::new(flags.required("folder")?));
    let lines = if flags.has("add") {
        actions::add(flags, &mut files)?
    } else if let Some(id) = flags.number("replace")? {
        actions::replace(flags, id, &mut files)?
    } else if let Some(id) = flags.number("remove")? {
        actions::remove(id, &mut files)?
    } else if flags.has("renew") {
        actions::renew(flags, &mut files)?
    } else if let Some(name) = flags.text("user")? {
        actions::add_user(name, &mut files)?
    } else {
        actions::create(flags, &mut files)?
    };
    files.write()?;
    say!(call, "{}", lines.join("\n"));
    if !flags.has("user") && !flags.has("remove") {
        say!(call, "\n{}", certificates::describe_end(flags)?);
    }
    Ok(())
}

fn refuse_flags_without_effect(flags: &Flags) -> ToolResult {
    flags.exclude("add", &["replace", "renew", "user"])?;
    flags.exclude("replace", &["renew", "user", "controllers"])?;
    flags.exclude("remove", &["add", "replace", "user"])?;
    for action in ["remove", "user"] {
        flags.exclude(action, &["renew", "certificates", "valid-for"])?;
    }
    flags.exclude("extra-names", &["add", "replace", "remove", "user"])?;
    for action in ["remove", "renew", "user"] {
        flags.exclude(action, &["hosts", "controllers", "racks", "data-dir", "set"])?;
    }
    if flags.has("both-roles") && !(flags.has("add") && flags.has("hosts")) {
        misuse!("--both-roles needs --add and --hosts.");
    }
    Ok(())
}
