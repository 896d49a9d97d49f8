//! An administrator who keeps switching the tiering of the plain topic off and on.

use super::super::setup::pick;
use super::Activity;
use super::client::{Client, pause};
use super::producers::PLAIN;
use kavka_concepts::ConfigResource;

pub const SWITCH_OFF: &[(&str, &str)] = &[
    ("remote.storage.enable", "false"),
    ("remote.log.delete.on.disable", "true"),
];
pub const SWITCH_ON: &[(&str, &str)] = &[("remote.storage.enable", "true")];

pub async fn keep_switching(mut admin: Client, activity: &Activity) {
    let topic = ConfigResource::topic(PLAIN.name);
    for configs in [SWITCH_OFF, SWITCH_ON].into_iter().cycle() {
        // The pauses range from 20 ms to 6 s, so that a switch may come during any step of the one before.
        pause(20..pick(&[300, 2000, 6000])).await;
        if !activity.goes_on() {
            return;
        }
        if admin.alter_configs(&topic, configs).await.is_ok() {
            activity.count_success();
        }
    }
}
