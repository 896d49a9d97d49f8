//! Writes the plan of a retirement as text and as JSON. Pure.

use serde_json::{Value, json};

use super::plan::{Facts, HeldPartition, Objection, Step};
use crate::advice;
use kavka_shell::units::{counted, listed};

const LAST_COPIES_SHOWN_MAX: usize = 10;

pub(super) fn text(facts: &Facts, steps: &[Step]) -> String {
    let roles = match (facts.is_broker(), facts.vote.is_some()) {
        (true, true) => "a broker and a voter",
        (true, false) => "a broker",
        (false, true) => "a voter",
        (false, false) => "neither a broker nor a voter",
    };
    let state = if facts.is_running { "runs" } else { "is down" };
    let mut text = format!("Node {} is {roles}, and {state}. The steps are:\n", facts.node);
    for (number, step) in (1..).zip(steps) {
        text += &format!("{number}. {}.\n", instruction(facts, *step));
    }
    if let Some(vote) = &facts.vote
        && let [Some(before), Some(after)] = vote.spares(facts.is_running)
    {
        let (voters, before) = (listed(&vote.others), counted(before, "failure"));
        text += &format!(
            "The quorum survives {before} now, and will survive {after} with the voters {voters}.\n"
        );
    }
    let count = facts.last_copies().count();
    if count > 0 {
        text += "It may have the last copy of records in these partitions:\n";
    }
    for partition in facts.last_copies().take(LAST_COPIES_SHOWN_MAX) {
        text += &format!("  {} {}.\n", partition.name, danger(partition));
    }
    if count > LAST_COPIES_SHOWN_MAX {
        let more = count - LAST_COPIES_SHOWN_MAX;
        text += &format!("  ... and {more} more, which --output json lists.\n");
    }
    if facts.may_hold_hidden_topics {
        text += "It may have the last copy of topics that this user may not describe.\n";
    }
    text
}

fn instruction(facts: &Facts, step: Step) -> String {
    let count =
        |is_meant: fn(&HeldPartition) -> bool| facts.partitions.iter().filter(|it| is_meant(it)).count();
    match step {
        Step::CancelMoves => format!(
            "Cancel {} to it, which cannot end",
            counted(count(|it| it.is_to_cancel), "move")
        ),
        Step::Drain => format!(
            "Move {} to other brokers",
            counted(count(HeldPartition::is_to_drain), "replica")
        ),
        Step::LeaveQuorum => "Take it out of the quorum".to_owned(),
        Step::ClearConfigs => {
            "Delete its cordon and its throttle, which a later node would inherit".to_owned()
        }
        Step::AwaitStop => "Wait until you have stopped it".to_owned(),
        Step::Unregister => "Unregister it".to_owned(),
        Step::GiveUp => format!(
            "Give up its records of {} without a leader",
            counted(count(|it| !it.has_leader), "partition")
        ),
    }
}

fn danger(partition: &HeldPartition) -> &'static str {
    match partition.has_leader {
        true => "is damaged on the other brokers that are in sync",
        false => "has no leader",
    }
}

pub(super) fn refusal(facts: &Facts, objection: &Objection) -> String {
    let node = facts.node;
    let down = listed(facts.vote.iter().flat_map(|vote| &vote.others_down));
    match objection {
        Objection::StaticQuorum => format!(
            "Node {node} is a voter of a static quorum, whose voters cannot change. \
             `kavka features upgrade --feature kraft.version=1` makes it dynamic."
        ),
        Objection::LastVoter => format!("Node {node} is the last voter. Add another controller first."),
        Objection::NoMajority => format!(
            "Without node {node}, no majority of the voters would be up. First bring back or retire those \
             that are down or behind: {down}."
        ),
        Objection::StopEndsQuorum => format!(
            "Do not stop node {node} for good: it joins the quorum again while it runs, and the other voters \
             that are up are no majority. Start another voter, or restart it with \
             controller.quorum.auto.join.enable=false, and run this again."
        ),
        Objection::WeakerQuorum => format!(
            "Without node {node}, the quorum would survive fewer failures. Add another controller first, or \
             give --accept-weaker-quorum."
        ),
        Objection::LastBroker => {
            format!("Node {node} is the last broker that runs. Start another one first.")
        }
        Objection::TooFewBrokers(cause) => advice::too_few_brokers(cause),
        Objection::NoRoom(name) => {
            format!("No other broker can take {name}. Remove the obstacle that the plan names first.")
        }
        Objection::FewerRacks(count, first) => format!(
            "Without node {node}, {} would be in fewer racks, such as {first}. Add a broker with room to its \
             rack first, or give --accept-fewer-racks.",
            counted(*count, "partition")
        ),
        Objection::LastCopies => format!(
            "Node {node} may have the last copy of records. Start the brokers that are down and see \
             `kavka status`, or give those records up with --accept-loss."
        ),
        Objection::Unreadable(name, end_offset) => format!(
            "{name} is damaged on the other brokers that are in sync, and a new replica cannot fetch past that. \
             Let node {node} run until it is in sync, or give up the records before offset {end_offset} with \
             `kavka delete-records`. `kavka status` names all such partitions."
        ),
    }
}

pub(super) fn json(facts: &Facts, steps: &[Step], objections: &[Objection]) -> Value {
    let name = |step: &Step| match step {
        Step::CancelMoves => "cancel_moves",
        Step::Drain => "drain",
        Step::LeaveQuorum => "leave_quorum",
        Step::ClearConfigs => "clear_configs",
        Step::AwaitStop => "await_stop",
        Step::Unregister => "unregister",
        Step::GiveUp => "give_up",
    };
    let quorum = facts.vote.as_ref().map(|vote| {
        let [before, after] = vote.spares(facts.is_running);
        json!({"other_voters": vote.others, "down": vote.others_down, "survives": {"before": before, "after": after}})
    });
    let last_copy = |it: &HeldPartition| json!({"topic": &*it.name.topic, "partition": it.name.partition, "has_leader": it.has_leader});
    json!({
        "node": facts.node,
        "is_known": facts.is_known(),
        "is_running": facts.is_running,
        "steps": Vec::from_iter(steps.iter().filter(|_| facts.is_known()).map(name)),
        "quorum": quorum,
        "last_copies": Vec::from_iter(facts.last_copies().map(last_copy)),
        "refusals": Vec::from_iter(objections.iter().map(|it| refusal(facts, it))),
        "drain": null,
        "is_retired": false,
    })
}
