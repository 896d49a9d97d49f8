//! The tool `streams-application-reset`, which lets a Kafka Streams application process its input anew.
//!
//! It acts unless `--dry-run` is given, and never while the application has members.
//!
//! "Java's order" is that of the hash maps in Kafka's tool, which the sorts by hash imitate. The *internal
//! topics* are the application's own, whereas `is_internal` in metadata marks the topics of the brokers.

use std::collections::{BTreeMap, HashSet};

use clap::Command;
use serde_json::json;

use super::failure::Stage;
use super::logs::{Logs, Wanted, partitions_of};
use super::plan::{LogRange, Offsets, Step, Target};
use super::{consumer_groups, internal_topics, syntax, target};
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_cluster_client::{Cluster, Metadata, Properties, take_group};
use kavka_concepts::TopicPartition;
use kavka_config::java::java_order::{java_hash, sort_as_java_hash_map, sort_by_hash};
use kavka_protocol::ErrorCode;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{switch, value};
use kavka_shell::java_style::{distinct, joined, list, partition_hash, sort_by_partition_hash};
use kavka_shell::{Call, Manner, Syntax, Tool, ToolError, ToolResult, fail, misuse, say};

pub(super) const TOOL: Tool = Tool {
    name: "streams-application-reset",
    classes: &[
        "org.apache.kafka.tools.StreamsResetter",
        "kafka.tools.StreamsResetter",
    ],
    summary: "resets the input offsets of a Kafka Streams application, and deletes its internal topics",
    syntax: Syntax::Jopt,
    old_spellings: &[
        ("config-file", "command-config"),
        ("bootstrap-servers", "bootstrap-server"),
    ],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

/// Without `--bootstrap-server`, Kafka's tool uses this address, even if `--command-config` has another.
const STOCK_ADDRESS: &str = "localhost:9092";

fn flags(command: Command) -> Command {
    let flags = [
        value("application-id", "ID", "The application.id. It is required."),
        value(
            "input-topics",
            "TOPIC,...",
            "The topics to reset, by default to their start.",
        ),
        value(
            "intermediate-topics",
            "TOPIC,...",
            "Topics that the application writes and reads. They are skipped.",
        ),
        value(
            "internal-topics",
            "TOPIC,...",
            "Deletes just these internal topics, even if they look like those of another application.",
        ),
        switch(
            "force",
            "First removes the members that stopped instances have left behind.",
        ),
        switch(
            "dry-run",
            "Shows what would be done. Without it, the tool acts at once.",
        ),
    ];
    let command = command
        .args(flags)
        .args(target::absolute_flags())
        .args(target::relative_flags());
    command.args(broker_flags())
}

struct Reset<'a> {
    call: &'a Call,
    cluster: Cluster,
    properties: Properties,
    application: &'a str,
    inputs: Vec<&'a str>,
    intermediates: Vec<&'a str>,
    /// Empty for all internal topics.
    internals: Vec<&'a str>,
    is_dry_run: bool,
}

/// The topics that a flag lists. An empty list, as from an unset shell variable, is refused. If it counted as
/// a missing flag, `--internal-topics ""` would delete all internal topics.
fn topics_of<'a>(call: &'a Call, flag: &str) -> ToolResult<Vec<&'a str>> {
    let lists = call.flags.texts(flag);
    if lists
        .iter()
        .any(|list| list.split(',').all(|name| name.trim().is_empty()))
    {
        misuse!("--{flag} names no topic. Nothing was changed.");
    }
    let names = lists.iter().flat_map(|list| list.split(','));
    Ok(names.filter(|name| !name.is_empty()).collect())
}

/// When this tool runs under the name of Kafka's script (`Manner::Stock`), it refuses an address that is only
/// in `--command-config`. Kafka's tool ignores that address, so an old script would reset another cluster.
fn check_address(call: &Call, properties: &Properties) -> ToolResult {
    let (flags, key) = (&call.flags, "bootstrap.servers");
    let is_named = flags.has("bootstrap-server")
        || flags.has("profile")
        || flags
            .key_values("command-property")
            .any(|(given, _)| given == key);
    let is_from_file = flags.has("command-config") && !is_named;
    if call.manner == Manner::Stock && is_from_file && properties.text(key) != Some(STOCK_ADDRESS) {
        misuse!(
            "Name the cluster with --bootstrap-server. Without it, Kafka's tool ignores the address in \
             --command-config and resets the application at {STOCK_ADDRESS}."
        );
    }
    Ok(())
}

async fn run(call: &Call) -> ToolResult {
    let application = call.flags.required("application-id")?;
    syntax::at_most_one(&call.flags, &target::FLAGS)?;
    let properties = call.properties_with_default_address()?;
    check_address(call, &properties)?;
    let reset = Reset {
        call,
        cluster: call.cluster_with(&properties)?,
        properties,
        application,
        inputs: topics_of(call, "input-topics")?,
        intermediates: topics_of(call, "intermediate-topics")?,
        internals: topics_of(call, "internal-topics")?,
        is_dry_run: call.flags.has("dry-run"),
    };
    reset.refuse_or_remove_members().await?;
    let metadata = reset.cluster.metadata(None).await?;
    let inferred = reset.infer_internal_topics(&metadata).await?;
    if reset.is_dry_run {
        say!(
            call,
            "----Dry run displays the actions which will be performed when running Streams Reset Tool----"
        );
    }
    let (offsets, has_found_all) = reset.move_offsets(&metadata).await?;
    let internal_topics = reset.delete_internal_topics(inferred).await?;
    if call.out.is_json() {
        let offsets = offsets
            .iter()
            .map(|(it, at)| json!({"topic": &*it.topic, "partition": it.partition, "new_offset": at}));
        call.out.json(&json!({
            "executed": !reset.is_dry_run,
            "offsets": offsets.collect::<Vec<_>>(),
            "internal_topics": internal_topics,
        }));
    }
    match has_found_all {
        true => Ok(()),
        false => Err(ToolError::Exit(1)),
    }
}

impl Reset<'_> {
    /// Fails if the application has members. With `--force` it removes those of a consumer group instead.
    async fn refuse_or_remove_members(&self) -> ToolResult {
        let (cluster, application) = (&self.cluster, self.application);
        let groups = [application.to_owned()];
        let mut described = cluster.describe_consumer_groups(&groups).await;
        let group = match take_group(&mut described, application) {
            Err(error) if error.code() == ErrorCode::GroupIdNotFound => {
                return self.require_no_streams_members(&groups).await;
            }
            group => group?,
        };
        consumer_groups::check_protocol(Stage::Describe, application, &group)?;
        if group.members.is_empty() {
            return Ok(());
        }
        if !self.call.flags.has("force") {
            let members = joined(group.members.iter().map(|member| &member.member_id), ", ");
            fail!(
                "Consumer group '{application}' is still active and has following members: {members}. Stop \
                 all instances first; --force removes the members that they have left behind."
            );
        }
        say!(
            self.call,
            "Force deleting all active members in the group: {application}"
        );
        if !self.is_dry_run {
            cluster.remove_members(application, &group.members).await?;
        }
        Ok(())
    }

    /// An application that uses the streams protocol has no consumer group. Without this check it would lose
    /// its internal topics while it runs. `groups` holds only the application's id.
    async fn require_no_streams_members(&self, groups: &[String]) -> ToolResult {
        let application = self.application;
        let mut described = self.cluster.describe_streams_groups(groups).await;
        match take_group(&mut described, application) {
            Ok(group) if group.described.members.is_empty() => Ok(()),
            Ok(_) => fail!("Streams group '{application}' is still active. Stop all its instances first."),
            Err(error) => match error.code() {
                ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion => Ok(()),
                _ => Err(error.into()),
            },
        }
    }

    /// Returns the new offsets, and whether all topics exist.
    async fn move_offsets(&self, metadata: &Metadata) -> ToolResult<(Offsets, bool)> {
        let call = self.call;
        if call.flags.has("intermediate-topics") {
            say!(
                call,
                "WARN: `--intermediate-topics` is deprecated and will be removed in a future release"
            );
        }
        let (topics, has_found_all) = self.announce_topics(metadata);
        if topics.is_empty() {
            return Ok((Vec::new(), has_found_all));
        }
        let (inputs, intermediates) = self.partitions_by_role(metadata, topics)?;
        let mut offsets = self.plan_inputs(&inputs).await?;
        offsets.extend(self.plan_intermediates(&intermediates).await?);
        if !self.is_dry_run {
            let results = self
                .cluster
                .alter_committed_offsets(self.application, &offsets)
                .await?;
            for (partition, result) in results {
                if let Err(error) = result {
                    fail!("Resetting the offset of {partition} failed: {error}");
                }
            }
        }
        say!(call, "Done.");
        Ok((offsets, has_found_all))
    }

    /// The partitions of the input topics, and those of the intermediate topics.
    ///
    /// Java's order decides which failure among them is reported, and the order of the request.
    fn partitions_by_role(
        &self,
        metadata: &Metadata,
        mut topics: Vec<&str>,
    ) -> ToolResult<(Vec<TopicPartition>, Vec<TopicPartition>)> {
        let java_map_capacity = self.inputs.len() + self.intermediates.len();
        sort_by_hash(&mut topics, java_map_capacity, |topic| java_hash(topic));
        let (mut inputs, mut intermediates) = (Vec::new(), Vec::new());
        for topic in topics {
            let partitions = if self.inputs.contains(&topic) {
                &mut inputs
            } else {
                &mut intermediates
            };
            partitions.extend(partitions_of(metadata, topic)?);
        }
        sort_by_partition_hash(&mut inputs, |partition| partition);
        sort_by_partition_hash(&mut intermediates, |partition| partition);
        Ok((inputs, intermediates))
    }

    /// Prints the named topics, and the missing ones. Returns those that exist, and whether these are all.
    fn announce_topics(&self, metadata: &Metadata) -> (Vec<&str>, bool) {
        let call = self.call;
        if self.inputs.is_empty() && self.intermediates.is_empty() {
            say!(call, "No input or intermediate topics specified. Skipping seek.");
        }
        if !self.inputs.is_empty() {
            say!(call, "Reset-offsets for input topics {}", list(&self.inputs));
        }
        if !self.intermediates.is_empty() {
            say!(
                call,
                "Seek-to-end for intermediate topics {}",
                list(&self.intermediates)
            );
        }
        let (mut existing, mut has_found_all) = (Vec::new(), true);
        // Kafka's tool prints a space after `Topic:` only for an input topic.
        for (role, topics, gap) in [
            ("input", &self.inputs, " "),
            ("intermediate", &self.intermediates, ""),
        ] {
            let exists = |topic: &&str| metadata.topic(topic).is_ok_and(|found| !found.is_internal);
            let (found, missing): (Vec<&str>, Vec<&str>) = topics.iter().copied().partition(exists);
            existing.extend(found);
            if !missing.is_empty() {
                has_found_all = false;
                say!(call, "Following {role} topics are not found, skipping them");
            }
            missing.iter().for_each(|topic| say!(call, "Topic:{gap}{topic}"));
        }
        (distinct(existing), has_found_all)
    }

    async fn read_logs(&self, partitions: &[TopicPartition], time_ms: Option<i64>) -> ToolResult<Logs> {
        let isolation_level = match self.properties.text("isolation.level") {
            Some("read_committed") => IsolationLevel::ReadCommitted,
            _ => IsolationLevel::ReadUncommitted,
        };
        let wanted = Wanted {
            starts: true,
            time_ms,
            isolation_level,
        };
        Ok(Logs::read(&self.cluster, partitions, wanted).await?)
    }

    async fn plan_inputs(&self, partitions: &[TopicPartition]) -> ToolResult<Offsets> {
        let (call, application) = (self.call, self.application);
        if partitions.is_empty() {
            return Ok(Vec::new());
        }
        say!(
            call,
            "Following input topics offsets will be reset to (for consumer group {application})"
        );
        let target = self.target(partitions)?;
        let logs = self.read_logs(partitions, target.time_ms()).await?;
        let bases = self.bases(&target, partitions, &logs).await?;
        let mut steps = Vec::new();
        for partition in partitions {
            let log = logs.range(partition)?;
            let Some(step) = target.step(bases.get(partition).copied(), log) else {
                fail!("The reset plan has no offset for {partition}.");
            };
            if step.has_no_record {
                let TopicPartition { topic, partition } = partition;
                say!(
                    call,
                    "Partition {partition} from topic {topic} is empty, without a committed record. Falling \
                     back to latest known offset."
                );
            }
            steps.push((partition, step, log));
        }
        print_steps(call, &target, &steps);
        let offsets = steps
            .into_iter()
            .map(|(partition, step, _)| (partition.clone(), step.offset));
        Ok(offsets.collect())
    }

    /// Where the offsets are to go. Unlike the tools for groups, this one stops at a repeated flag, and at a
    /// line of the file that it would not use.
    fn target(&self, partitions: &[TopicPartition]) -> ToolResult<Target> {
        let flags = &self.call.flags;
        for flag in target::FLAGS {
            // This is called only because it fails for a repeated flag.
            flags.text_if_declared(flag)?;
        }
        let target = target::target_of(self.call, Some(self.application))?.unwrap_or(Target::Earliest);
        let advice = "Only the group of --application-id is reset.";
        target::warn_of_other_groups(self.call, &target, &[self.application.to_owned()], advice);
        if let Target::File(plans) = &target {
            let inputs: HashSet<&TopicPartition> = partitions.iter().collect();
            let mut listed = plans.get(self.application).into_iter().flatten();
            if let Some((other, _)) = listed.find(|(partition, _)| !inputs.contains(partition)) {
                fail!("The reset plan has an offset for {other}, which is no partition of --input-topics.");
            }
        }
        Ok(target)
    }

    /// The offsets that `target` needs: those in its file, or the present ones for a shift. A shift begins
    /// where a consumer of the application would, also in a partition without a commit.
    async fn bases(
        &self,
        target: &Target,
        partitions: &[TopicPartition],
        logs: &Logs,
    ) -> ToolResult<BTreeMap<TopicPartition, i64>> {
        let mut bases = BTreeMap::new();
        match target {
            Target::File(plans) => bases.extend(plans.get(self.application).into_iter().flatten().cloned()),
            Target::Shift(_) => {
                // This waits for the transactions that are committing offsets.
                let require_stable = true;
                let committed = self
                    .cluster
                    .committed_offsets(self.application, Some(partitions), require_stable)
                    .await?;
                let auto_reset = self.properties.text("auto.offset.reset");
                for partition in partitions {
                    let base = match (committed.get(partition), auto_reset) {
                        (Some(commit), _) => commit.offset,
                        (None, None | Some("latest")) => logs.range(partition)?.end,
                        (None, Some("earliest")) => logs.range(partition)?.start,
                        (None, Some(_)) => {
                            fail!("{partition} has no committed offset that could be shifted.")
                        }
                    };
                    bases.insert(partition.clone(), base);
                }
            }
            _ => {}
        }
        Ok(bases)
    }

    async fn plan_intermediates(&self, partitions: &[TopicPartition]) -> ToolResult<Offsets> {
        let (call, application) = (self.call, self.application);
        if partitions.is_empty() {
            return Ok(Vec::new());
        }
        say!(
            call,
            "Following intermediate topics offsets will be reset to end (for consumer group {application})"
        );
        partitions
            .iter()
            .for_each(|partition| say!(call, "Topic: {}", partition.topic));
        let logs = self.read_logs(partitions, None).await?;
        partitions
            .iter()
            .map(|it| Ok((it.clone(), logs.range(it)?.end)))
            .collect()
    }

    /// Internal topics are known only by the application's id at the start of their names, so those of an
    /// application `count-2` also look like those of `count`. They stay if a group with such an id exists.
    async fn spare_other_applications(&self, topics: &mut Vec<&str>) -> ToolResult {
        let groups = match self.cluster.list_groups().await {
            Ok(groups) => groups,
            Err(error) => fail!(
                "The groups cannot be listed, so the topics of other applications are not known: {error} \
                 --internal-topics names the ones to delete."
            ),
        };
        for other in groups.iter().map(|group| &group.group_id) {
            let is_theirs = |topic: &mut &str| internal_topics::is_rather_of(topic, self.application, other);
            let theirs = joined(topics.extract_if(.., is_theirs), ", ");
            if !theirs.is_empty() {
                self.call.out.note(&format!(
                    "These topics are kept, because they seem to belong to the application {other}: \
                     {theirs}. If they do not, name them with --internal-topics."
                ));
            }
        }
        Ok(())
    }

    /// The topics whose names show that the application has created them for itself.
    async fn infer_internal_topics<'m>(&self, metadata: &'m Metadata) -> ToolResult<Vec<&'m str>> {
        let visible = metadata.known_topics().filter(|(_, topic)| !topic.is_internal);
        let mut inferred: Vec<&str> = visible.map(|(name, _)| name).collect();
        // Java's order decides the order of the request. It is that of a set of all topics.
        sort_as_java_hash_map(&mut inferred, |name| name);
        inferred.retain(|topic| {
            internal_topics::is_internal(topic, self.application)
                && !self.inputs.contains(topic)
                && !self.intermediates.contains(topic)
        });
        if !inferred.is_empty() && self.internals.is_empty() {
            self.spare_other_applications(&mut inferred).await?;
        }
        Ok(inferred)
    }

    /// Returns the names of the topics that it has deleted, or would delete without `--dry-run`.
    async fn delete_internal_topics(&self, inferred: Vec<&str>) -> ToolResult<Vec<String>> {
        let specified = self.internals.clone();
        if let Some(other) = specified.iter().find(|topic| !inferred.contains(topic)) {
            fail!(
                "{other} is no internal topic of {}. A dry run without --internal-topics lists them.",
                self.application
            );
        }
        let (how, topics) = if specified.is_empty() {
            ("inferred", inferred)
        } else {
            ("specified", specified)
        };
        say!(self.call, "Deleting {how} internal topics {}", list(&topics));
        let topics: Vec<String> = topics.into_iter().map(str::to_owned).collect();
        if !self.is_dry_run {
            let failures = internal_topics::delete(&self.cluster, &topics).await;
            if !failures.is_empty() {
                let failures = failures.iter().map(|(topic, error)| format!("{topic}: {error}"));
                fail!("These topics were not deleted: {}", joined(failures, " "));
            }
        }
        say!(self.call, "Done.");
        Ok(topics)
    }
}

/// Warns of each wanted offset that is not inside its log, and then lists the new offsets. The warnings come
/// in the order of Kafka's tool: that of the partitions for a file, and otherwise that of a `HashMap` that is
/// just large enough.
fn print_steps(call: &Call, target: &Target, steps: &[(&TopicPartition, Step, LogRange)]) {
    let mut remarked = steps.to_vec();
    if !matches!(target, Target::File(_)) {
        let initial_capacity = 0;
        sort_by_hash(&mut remarked, initial_capacity, |(partition, ..)| {
            partition_hash(partition)
        });
    }
    for (_, Step { offset, asked, .. }, log) in remarked {
        let (asked, fault) = match asked {
            Some(asked) if asked >= log.end => (asked, "higher than latest"),
            Some(asked) if asked <= log.start => (asked, "lower than earliest"),
            _ => continue,
        };
        say!(
            call,
            "New offset ({asked}) is {fault} offset. Value will be set to {offset}"
        );
    }
    for (TopicPartition { topic, partition }, Step { offset, .. }, _) in steps {
        say!(call, "Topic: {topic} Partition: {partition} Offset: {offset}");
    }
}
