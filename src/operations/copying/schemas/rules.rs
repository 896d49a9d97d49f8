//! Decides which subjects are copied, and where the destination's own ids begin. Pure.

use kavka_cluster_client::mirror_state::STATE_TOPIC;
use kavka_registry::copying::context_and_name;

/// A source can give out so many ids before they meet the destination's.
pub const ID_GAP: u32 = 1_000_000;

/// Serializers put `-key`, `-value` or a dash and the record's name after the topic.
pub fn topic_of(subject: &str) -> &str {
    context_and_name(subject).1.rsplit_once('-').unwrap_or_default().0
}

/// Such a subject is shared unless it is named after a topic.
pub fn may_be_shared(subject: &str) -> bool {
    let name = context_and_name(subject).1;
    !(name == STATE_TOPIC || name.ends_with("-key") || name.ends_with("-value"))
}
