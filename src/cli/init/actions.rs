//! What `kavka init` can do. Each action collects its files, and returns the lines to print once they are
//! written. No line holds a secret.

use std::collections::BTreeSet;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

use super::certificates::ClusterAuthority;
use super::client_files;
use super::company::CompanyFolder;
use super::layout::{self, PlannedNode};
use super::node_files::{self, PERMIT_FILE};
use super::output::NewFiles;
use super::own_settings::{self, Edits, Settings};
use super::roster::Roster;
use super::shared_edits;
use kavka_config::properties;
use kavka_security::tls::crypto_provider;
use kavka_shell::quoting::shell_word;
use kavka_shell::{Flags, ToolError, ToolResult, fail, misuse};

const HOW_TO_START: &str =
    "\nCopy each node's directory to its host. There, run ./format once, and then ./start.";
const EDITS_ON_HOSTS: &str =
    "Add any setting that you have made only on the hosts. The other nodes' files may show it.";

/// All that the folder of a node is made from.
struct Ingredients {
    roster: Roster,
    authority: ClusterAuthority,
    company: Option<CompanyFolder>,
}

impl Ingredients {
    fn load(flags: &Flags, files: &NewFiles) -> ToolResult<Self> {
        let mut roster = Roster::load(&files.root)?;
        roster.settings.extend(own_settings::of(flags)?);
        roster.extra_names.extend(extra_names(flags)?);
        Ok(Self {
            authority: ClusterAuthority::load(flags, &roster.cluster_id, &files.root)?,
            company: CompanyFolder::of(flags, &roster.external_authorities),
            roster,
        })
    }

    /// Returns the line that describes the folder.
    fn add_node(
        &self,
        node: &PlannedNode,
        folder: &str,
        edits: &Edits,
        files: &mut NewFiles,
    ) -> ToolResult<String> {
        let roster = &self.roster;
        let is_founder = roster.is_new() && node.id == 1;
        files.add_folder(folder);
        files.add(
            format!("{folder}/server.properties"),
            own_settings::append(
                node_files::server_properties(roster, node),
                &roster.settings,
                edits,
            )?,
        );
        files.add(
            format!("{folder}/format"),
            node_files::format_script(roster, node, is_founder),
        );
        files.add(format!("{folder}/start"), node_files::START);
        files.add(format!("{folder}/internal-ca.crt"), &self.authority.certificate);
        self.add_internal_key(node, folder, files)?;
        if node.is_broker {
            self.add_external_key(node, folder, files)?;
        }
        if node.is_controller && roster.is_new() {
            files.add(format!("{folder}/admin.scram"), node_files::admin_scram(roster));
        }
        if is_founder {
            files.add(format!("{folder}/{PERMIT_FILE}"), node_files::PERMIT);
        }
        Ok(describe(node, folder, files))
    }

    fn add_internal_key(&self, node: &PlannedNode, folder: &str, files: &mut NewFiles) -> ToolResult {
        files.add(
            format!("{folder}/internal.pem"),
            self.authority
                .issue(node, &[&node.host], &[ServerAuth, ClientAuth])?,
        );
        Ok(())
    }

    fn add_external_key(&self, node: &PlannedNode, folder: &str, files: &mut NewFiles) -> ToolResult {
        let authorities = &self.roster.external_authorities;
        let extra_names = self.roster.extra_names.iter().filter(|name| **name != node.host);
        let names = Vec::from_iter([&node.host].into_iter().chain(extra_names).map(String::as_str));
        let key_store = match (&self.company, self.roster.uses_company_certificates) {
            (None, false) => self.authority.issue(node, &names, &[ServerAuth])?,
            (Some(company), true) => company.key_store(&node.host, &names, authorities)?,
            (None, true) => fail!(
                "This cluster presents your company's certificates to clients, so a broker needs \
                 --certificates."
            ),
            (Some(_), false) => fail!(
                "Clients trust only this cluster's own certificate authority. Change that first, with \
                 --renew --certificates."
            ),
        };
        files.add(format!("{folder}/external.pem"), key_store);
        files.add(format!("{folder}/external-ca.crt"), authorities);
        Ok(())
    }
}

fn describe(node: &PlannedNode, folder: &str, files: &NewFiles) -> String {
    let port = if node.is_broker {
        node.ports.external
    } else {
        node.ports.controller
    };
    format!(
        "{}  {}  {}",
        files.shown(folder),
        node.address(port),
        node.roles()
    )
}

pub(super) fn create(flags: &Flags, files: &mut NewFiles) -> ToolResult<Vec<String>> {
    flags.required("hosts")?;
    if files.has("admin") {
        fail!(
            "{} exists, and nothing is overwritten. Use --add, --replace or --renew for that cluster, or another DIR.",
            files.shown("admin")
        );
    }
    let mut nodes = Vec::new();
    append_nodes(flags, &mut nodes, &BTreeSet::new())?;
    if !flags.has("controllers") {
        layout::choose_controllers(&mut nodes);
    }
    files.add_folder("admin");
    let cluster_id = kavka_concepts::ids::random_uuid();
    let authority = ClusterAuthority::create(flags, &cluster_id, files)?;
    let company = CompanyFolder::of(flags, "");
    let roster = Roster {
        edition: 0,
        cluster_id,
        node_password: random_password()?,
        admin_password: random_password()?,
        replicas: nodes.iter().filter(|node| node.is_broker).count().min(3),
        external_authorities: match &company {
            Some(company) => company.authorities()?,
            None => authority.certificate.clone(),
        },
        uses_company_certificates: company.is_some(),
        settings: own_settings::of(flags)?,
        extra_names: extra_names(flags)?,
        looks_after_itself: true,
        removed_ids: BTreeSet::new(),
        nodes,
    };
    let cluster = Ingredients {
        roster,
        authority,
        company,
    };
    let (roster, mut lines) = (&cluster.roster, Vec::new());
    for node in &roster.nodes {
        lines.push(cluster.add_node(node, &format!("node-{}", node.id), &Edits::default(), files)?);
    }
    client_files::add_for_admin(roster, "admin", files)?;
    roster.save(files)?;
    lines.extend([
        format!(
            "{}   has the CA's private key and your login. Keep it safe, and off the nodes.",
            files.shown("admin")
        ),
        HOW_TO_START.to_owned(),
        "The cluster begins once all its controllers run. Then try:".to_owned(),
        format!(
            "  kavka status --command-config {}",
            shell_word(&files.shown("admin/profile.properties"))
        ),
    ]);
    lines.extend(roster.brokers().next().map(|node| {
        let (address, file) = (node.address(node.ports.console), files.shown("admin/password"));
        format!("The console is at https://{address}/, for the user admin with the password in {file}.")
    }));
    lines.extend(warning_of_size(roster));
    Ok(lines)
}

fn warning_of_size(roster: &Roster) -> Option<String> {
    let replicas = roster.replicas.min(roster.brokers().count());
    let controllers = roster.controllers().count();
    (replicas < 3 || controllers < 3).then(|| format!(
        "\nTo survive the loss of any node, a cluster needs three replicas and three controllers. This one \
         has {replicas} and {controllers}.\ndocs/guides/secured-cluster.md says how to grow it."
    ))
}

pub(super) fn add(flags: &Flags, files: &mut NewFiles) -> ToolResult<Vec<String>> {
    if !flags.has("hosts") && !flags.has("controllers") {
        misuse!("--add needs --hosts or --controllers.");
    }
    let mut cluster = Ingredients::load(flags, files)?;
    let before = Roster::load(&files.root)?;
    append_nodes(flags, &mut cluster.roster.nodes, &before.removed_ids)?;
    let (mut old_files, mut lines) = (Vec::new(), Vec::new());
    for node in &before.nodes {
        let (_, file) = latest_file(node.id, files)?;
        old_files.extend((!file.is_empty()).then_some((node, file)));
    }
    let given = own_settings::of(flags)?;
    for node in &cluster.roster.nodes[before.nodes.len()..] {
        let folder = format!("node-{}", node.id);
        let edits = shared_edits::for_node(node, &old_files, (&before, &cluster.roster), &given);
        lines.push(cluster.add_node(node, &folder, &edits, files)?);
        lines.extend(shared_edits::describe(&edits, &folder));
    }
    lines.extend([HOW_TO_START, EDITS_ON_HOSTS].map(str::to_owned));
    if flags.has("hosts") && cluster.roster.heals_itself() {
        lines.push(
            "Self-healing fills a new broker after a few minutes, unless you have switched it off."
                .to_owned(),
        );
    } else if flags.has("hosts") {
        lines.push("A new broker gets only new partitions, until you run `kavka balance`.".to_owned());
    }
    lines.extend(change_of_settings(flags));
    lines.extend(change_of_addresses(&before, &cluster.roster, files)?);
    lines.extend(warning_of_size(&cluster.roster));
    cluster.roster.save(files)?;
    Ok(lines)
}

/// The name and the settings of a node's newest `server.properties`. There are none if the file is gone.
fn latest_file(id: u32, files: &NewFiles) -> ToolResult<(String, Settings)> {
    let stem = format!("node-{id}-replacement");
    let name = match files.last_number(&stem)? {
        Some(number) => format!("{stem}-{number}/server.properties"),
        None => format!("node-{id}/server.properties"),
    };
    let settings = match files.has(&name) {
        true => {
            properties::read(&files.root.join(&name)).map_err(|error| ToolError::Failed(error.to_string()))?
        }
        false => Settings::new(),
    };
    Ok((name, settings))
}

pub(super) fn replace(flags: &Flags, id: u32, files: &mut NewFiles) -> ToolResult<Vec<String>> {
    let mut cluster = Ingredients::load(flags, files)?;
    let before = Roster::load(&files.root)?;
    let index = cluster.roster.index_of(id)?;
    let nodes = &mut cluster.roster.nodes;
    let mut node = nodes.remove(index);
    match list(flags, "hosts")[..] {
        [] => {}
        [entry] => node.place(entry, nodes)?,
        _ => misuse!("--replace takes only one host."),
    }
    match list(flags, "racks")[..] {
        [] => {}
        [rack] if node.rack.is_some() => node.rack = Some(plain_name(rack)?),
        _ => misuse!("--replace takes only one rack, and only for a broker that has one."),
    }
    node.data_dir = data_dir(flags)?.or(node.data_dir);
    nodes.insert(index, node.clone());
    let (old_file, old_lines) = latest_file(id, files)?;
    let edits = own_settings::edits_in(old_lines, &node, &before, &cluster.roster)?;
    let folder = files.next_name(&format!("node-{id}-replacement"))?;
    let mut lines = vec![cluster.add_node(&node, &folder, &edits, files)?];
    let is_sole_controller = node.is_controller && cluster.roster.controllers().count() == 1;
    lines.push(match is_sole_controller {
        true => "\nThis is the only controller, so there is no quorum to join. Run ./start on its old data."
            .to_owned(),
        false => HOW_TO_START.to_owned(),
    });
    lines.push(format!("The old node {id} must never run again."));
    lines.extend(edits.describe(&files.shown(&old_file)));
    lines.push(EDITS_ON_HOSTS.to_owned());
    lines.extend(change_of_settings(flags));
    lines.extend(change_of_addresses(&before, &cluster.roster, files)?);
    cluster.roster.save(files)?;
    Ok(lines)
}

pub(super) fn remove(id: u32, files: &mut NewFiles) -> ToolResult<Vec<String>> {
    let before = Roster::load(&files.root)?;
    let mut roster = before.clone();
    let node = roster.nodes.remove(before.index_of(id)?);
    let brokers = roster.brokers().count();
    for (role, left) in [("broker", brokers), ("controller", roster.controllers().count())] {
        if left == 0 {
            fail!("Node {id} is the only {role}. Add another one first.");
        }
    }
    roster.removed_ids.insert(id);
    let mut lines = vec![
        format!(
            "Node {id} on {} is forgotten. It gets no new keys, and no other node gets its id.",
            node.host
        ),
        format!(
            "The running cluster is not changed. `kavka retire --node {id}` comes first, so run it now \
             if you have not."
        ),
        "Nothing is deleted. The node's directories, here and on its host, have the nodes' password and may \
         hold its data. Wipe them once it is retired."
            .to_owned(),
    ];
    lines.extend(change_of_addresses(&before, &roster, files)?);
    if node.is_broker && brokers < roster.replicas {
        lines.push(format!(
            "The nodes' files ask for {} replicas, so add a broker, or new topics may be refused.",
            roster.replicas
        ));
    }
    lines.extend(warning_of_size(&roster));
    roster.save(files)?;
    Ok(lines)
}

fn change_of_settings(flags: &Flags) -> Option<String> {
    let keys = Vec::from_iter(flags.key_values("set").map(|(key, _)| key)).join(", ");
    flags
        .has("set")
        .then(|| format!("The files of the other nodes are not changed. Give them the same {keys} yourself."))
}

/// Returns what the operator must do if the addresses of brokers or controllers are not those of `before`.
fn change_of_addresses(before: &Roster, roster: &Roster, files: &NewFiles) -> ToolResult<Vec<String>> {
    let (brokers, mut lines) = (roster.broker_addresses(), Vec::new());
    if brokers != before.broker_addresses() {
        lines.push(format!(
            "Put this line into your profile and the clients' settings:\n  bootstrap.servers={brokers}"
        ));
    }
    let (now, permit) = (roster.controller_addresses(), format!("node-1/{PERMIT_FILE}"));
    if now == before.controller_addresses() {
        return Ok(lines);
    }
    if files.has(&permit) {
        fail!(
            "{} could found a second quorum, because that directory would not know the change of the \
             controllers. If the cluster has run, delete that file and its copies, and try again. If not, \
             recreate the cluster.",
            files.shown(&permit)
        );
    }
    lines.push(format!(
        "Put this line into the server.properties of the other nodes, for their next start:\n  \
         controller.quorum.bootstrap.servers={now}"
    ));
    Ok(lines)
}

pub(super) fn renew(flags: &Flags, files: &mut NewFiles) -> ToolResult<Vec<String>> {
    let mut cluster = Ingredients::load(flags, files)?;
    let trusted_before = cluster.roster.external_authorities.clone();
    let switches_to_company = cluster.company.is_some() && !cluster.roster.uses_company_certificates;
    if let Some(company) = &cluster.company {
        cluster.roster.external_authorities = company.renewed_authorities()?;
        cluster.roster.uses_company_certificates = true;
    }
    let roster = &cluster.roster;
    let has_new_authorities = roster.external_authorities != trusted_before;
    // A company may renew its certificates one by one, and has none for a host that is gone.
    let gets_external_key = |node: &PlannedNode| match &cluster.company {
        Some(company) => company.file(&node.host).exists(),
        None => !roster.uses_company_certificates,
    };
    if cluster.company.is_some() && !roster.brokers().any(gets_external_key) {
        fail!("The directory of --certificates has no file HOST.crt for any broker.");
    }
    if flags.has("extra-names") && roster.uses_company_certificates && cluster.company.is_none() {
        fail!(
            "This cluster presents your company's certificates to clients, so new names need --certificates."
        );
    }
    let (renewal, mut lines) = (files.next_name("renewal")?, Vec::new());
    files.add_folder(&renewal);
    for node in &roster.nodes {
        let folder = format!("{renewal}/node-{}", node.id);
        files.add_folder(&folder);
        cluster.add_internal_key(node, &folder, files)?;
        lines.push(describe(node, &folder, files));
        if node.is_broker && gets_external_key(node) {
            cluster.add_external_key(node, &folder, files)?;
        } else if node.is_broker {
            // Its console is a client of the other brokers.
            files.add(format!("{folder}/external-ca.crt"), &roster.external_authorities);
            lines.push(format!(
                "  Its certificate for clients is not renewed. That needs --certificates with {}.crt.",
                node.host
            ));
        }
    }
    lines.push("\nCopy the files of each directory over those of its node.".to_owned());
    if has_new_authorities {
        let folder = format!("{renewal}/admin");
        files.add_folder(&folder);
        client_files::add_for_admin(roster, &folder, files)?;
        lines.push(format!(
            "But first let all clients trust the new ca.crt, as the settings in {} do.",
            files.shown(&folder)
        ));
    }
    // A running broker accepts another authority, but not another subject, which the company chooses.
    let advice = if switches_to_company {
        "Afterwards, restart the brokers one at a time, because their certificates get other subjects."
    } else if cluster.company.is_some() {
        "A running kavka node loads them within seconds, and says so in its log.\nOnly a broker whose new \
         certificate has another subject or fewer names logs an error, and needs a restart."
    } else {
        "A running kavka node loads them within seconds, and says so in its log."
    };
    lines.push(advice.to_owned());
    if cluster.company.is_some() || flags.has("extra-names") {
        roster.save(files)?;
    }
    Ok(lines)
}

pub(super) fn add_user(name: &str, files: &mut NewFiles) -> ToolResult<Vec<String>> {
    let folder = format!("user-{}", plain_name(name)?);
    if ["admin", "kavka-node"].contains(&name) {
        fail!("{name} is a super user. Give the application a name of its own.");
    }
    let (roster, password) = (Roster::load(&files.root)?, random_password()?);
    let scram = format!("{folder}/scram.properties");
    files.add_folder(&folder);
    files.add(scram.clone(), format!("SCRAM-SHA-512=password={password}\n"));
    client_files::add(&roster, &folder, name, &password, files)?;
    Ok(vec![
        format!(
            "{} has the settings for Java and librdkafka.",
            files.shown(&folder)
        ),
        "The cluster does not know this user yet. With the administrator's profile, run:".to_owned(),
        format!(
            "  kavka configs --alter --user {name} --add-config-file {}",
            shell_word(&files.shown(&scram))
        ),
        format!(
            "  kavka acls --add --allow-principal User:{name} --producer --consumer --topic TOPIC --group GROUP"
        ),
    ])
}

/// Appends the nodes of `--controllers`, and then those of `--hosts`.
fn append_nodes(flags: &Flags, nodes: &mut Vec<PlannedNode>, removed_ids: &BTreeSet<u32>) -> ToolResult {
    let (hosts, racks) = (list(flags, "hosts"), list(flags, "racks"));
    let has_racks = nodes.iter().any(|node| node.rack.is_some());
    if !nodes.is_empty() && !has_racks && !racks.is_empty() {
        misuse!("The other brokers have no racks, so a new one cannot have one.");
    }
    if (has_racks || !racks.is_empty()) && racks.len() != hosts.len() {
        misuse!("--racks must name one rack for each entry of --hosts.");
    }
    let data_dir = data_dir(flags)?.or_else(|| nodes.first()?.data_dir.clone());
    let controllers = list(flags, "controllers")
        .into_iter()
        .map(|entry| (entry, false, None));
    let brokers = hosts
        .iter()
        .enumerate()
        .map(|(index, entry)| (*entry, true, racks.get(index).copied()));
    for (entry, is_broker, rack) in controllers.chain(brokers) {
        let last_id = nodes.last().map(|last| &last.id).max(removed_ids.last());
        let mut node = PlannedNode {
            id: last_id.map_or(1, |last| last.saturating_add(1)),
            is_broker,
            is_controller: !is_broker || flags.has("both-roles"),
            rack: rack.map(plain_name).transpose()?,
            data_dir: data_dir.clone(),
            ..PlannedNode::default()
        };
        node.place(entry, nodes)?;
        nodes.push(node);
    }
    Ok(())
}

fn list<'a>(flags: &'a Flags, name: &str) -> Vec<&'a str> {
    flags
        .texts(name)
        .iter()
        .flat_map(|text| text.split(','))
        .map(str::trim)
        .collect()
}

fn extra_names(flags: &Flags) -> ToolResult<BTreeSet<String>> {
    let name = |entry| match layout::host_and_port(entry)? {
        (name, None) => Ok(name),
        _ => misuse!("--extra-names takes names without a port, because a certificate has none."),
    };
    list(flags, "extra-names").into_iter().map(name).collect()
}

/// Such a name needs no quoting in a properties file, a JAAS line, a path or a command.
fn plain_name(name: &str) -> ToolResult<String> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-@".contains(letter);
    if !name.starts_with(|first: char| first.is_ascii_alphanumeric()) || !name.chars().all(is_plain) {
        misuse!("The name {name:?} must begin with a letter or a digit, and may also have . _ - and @.");
    }
    Ok(name.to_owned())
}

fn data_dir(flags: &Flags) -> ToolResult<Option<String>> {
    let is_plain = |letter: char| matches!(letter, ' '..='~') && !",\\$".contains(letter);
    match flags.text("data-dir")? {
        Some(path) if !path.starts_with('/') || !path.chars().all(is_plain) => {
            misuse!(
                "--data-dir must be one absolute path in ASCII, without a comma, a backslash or a dollar sign."
            )
        }
        path => Ok(path.map(str::to_owned)),
    }
}

/// Unlike `kavka_io::random`, this has no weaker source to fall back on.
fn random_password() -> ToolResult<String> {
    let mut bytes = [0; 16];
    if crypto_provider().secure_random.fill(&mut bytes).is_err() {
        fail!("The system gives no random numbers for a password.");
    }
    Ok(format!("{:032x}", u128::from_ne_bytes(bytes)))
}
