//! What the roles of a connection mean for MQTT topics and filters.

use rookery_base::topics::validate_filter;
use rookery_webpubsub::profile::Profile;
use rookery_webpubsub::roles::Permission;

use super::groups::group_in;

pub fn may_publish(profile: &Profile, topic: &str) -> bool {
    group_in(topic).is_some_and(|group| profile.may(Permission::SendToGroup, Some(&group)))
}

/// A filter with a wildcard needs the permission for all groups. The worker refuses what is no filter.
pub(super) fn may_subscribe(profile: &Profile, filter: &str) -> bool {
    let Ok(parsed) = validate_filter(filter) else { return true };
    match group_in(parsed.filter) {
        Some(group) => profile.may(Permission::JoinLeaveGroup, Some(&group)),
        None => !parsed.filter.starts_with('$') && profile.may(Permission::JoinLeaveGroup, None),
    }
}

/// Whether the client may get a message that has waited in its session, and that names the addressee `to`.
pub(super) fn may_receive(profile: &Profile, topic: &str, to: Option<&str>) -> bool {
    let may_read =
        |group: &str| profile.groups.contains_key(group) || profile.may(Permission::JoinLeaveGroup, Some(group));
    (to.is_none() || to == profile.addressee()) && group_in(topic).is_none_or(|group| may_read(&group))
}
