//! The requests that change users and policies (Java: `AdminBrokerProcessor`). This module does no I/O.
//!
//! Every change is idempotent, because `mqadmin -c` sends it to each broker of a group, and replication may have
//! delivered it already. Java instead refuses to create an existing user or to delete absent policies.
//!
//! The user set holds the users and policies in a form that replicas can merge: each value has a stamp, which is the
//! time of its last change. The values that a request sets explicitly get a new stamp even if this replica already has
//! the same values, so that a merge prefers them to differing values on other replicas.

use mqcontainer_auth::user_set::{ExplicitValues, UserSet};
use mqcontainer_auth::{AccessTable, Credentials, EditError, NAME_BYTES_MAX};
use mqcontainer_protocol::body::access::{AclInfo, ExtendedUserInfo, PolicyEntryInfo, PolicyInfo, UserInfo};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::access::{AclRequest, DeleteAclRequest, UserRequest};
use mqcontainer_protocol::ids::Millis;
use mqcontainer_protocol::json;
use serde::de::DeserializeOwned;

use super::caller::Caller;
use crate::basics::error::Error;

/// Updates the user set for a request that creates, updates or deletes a user or a policy. `table` holds the user set's
/// current users, and `container_credentials` are the credentials with which the cluster's containers sign their own
/// requests.
pub(crate) fn apply(
    command: &Command,
    (user_set, table): (&mut UserSet, &AccessTable),
    container_credentials: &[Credentials],
    now: Millis,
) -> Result<(), Error> {
    let caller = Caller::identify(command, table, container_credentials);
    let may_manage_super_users = caller.may_manage_super_users(table, container_credentials);
    let (stamp, mut edited_table) = (user_set.next_stamp(now), table.clone());
    let (name, explicit_values) = match command.code {
        request::AUTH_CREATE_USER => {
            let info = user_info(command)?;
            match edited_table.create_user(&info, may_manage_super_users) {
                Err(EditError::UserExists) if has_same_user(table, &info) => {}
                // An anonymous caller may create only the first super user. Accept a repetition of that request.
                Err(EditError::MayNotGrantSuper) if caller == Caller::Anonymous && has_same_user(table, &info) => {}
                result => result?,
            }
            (info.username, None)
        }
        request::AUTH_UPDATE_USER => {
            let info = user_info(command)?;
            match decode_body::<ExtendedUserInfo>(command)?.old_password_expires_at.map(Millis) {
                Some(expiry) => {
                    edited_table.update_user_keeping_password(&info, may_manage_super_users, expiry, now)?
                }
                None => edited_table.update_user(&info, may_manage_super_users)?,
            }
            (info.username.clone(), Some(ExplicitValues::Fields(info)))
        }
        request::AUTH_DELETE_USER => {
            let name = UserRequest::decode(&command.ext)?.username;
            edited_table.delete_user(name, may_manage_super_users)?;
            // If the user is unknown here, record the deletion only if the caller is a super user. Another replica may
            // have a super user of this name, which only a super user may delete.
            if table.user(name).is_some() || may_manage_super_users && name.len() <= NAME_BYTES_MAX {
                user_set.delete(stamp, name);
            }
            return Ok(());
        }
        request::AUTH_DELETE_ACL => {
            let DeleteAclRequest { subject, policy_type, resource } = DeleteAclRequest::decode(&command.ext)?;
            match edited_table.delete_acl(subject, policy_type, resource) {
                Err(EditError::NoPolicies) => {}
                result => result?,
            }
            (edited_table.user_of_subject(subject)?.name.to_string(), deleted_entries(policy_type, resource))
        }
        // AUTH_CREATE_ACL and AUTH_UPDATE_ACL.
        _ => {
            let mut acl: AclInfo = decode_body(command)?;
            if acl.subject.is_empty() {
                AclRequest::decode(&command.ext)?.subject.clone_into(&mut acl.subject);
            }
            edited_table.put_acl(&acl)?;
            (edited_table.user_of_subject(&acl.subject)?.name.to_string(), normalized_entries(&acl.policies))
        }
    };
    user_set.put(stamp, edited_table.user(&name).ok_or(EditError::UnknownUser)?);
    if let Some(explicit_values) = explicit_values {
        user_set.stamp_explicit_values(stamp, &name, &explicit_values);
    }
    Ok(())
}

/// Returns the entries that an AUTH_DELETE_ACL request deletes, or `None` if its arguments are malformed.
fn deleted_entries(policy_type: Option<&str>, resource: Option<&str>) -> Option<ExplicitValues> {
    let Some(resource) = resource.filter(|text| !text.trim().is_empty()) else {
        return Some(ExplicitValues::AllEntries);
    };
    // Only the resource and the policy type matter. The action and the decision are placeholders.
    let entry = PolicyEntryInfo {
        actions: vec!["All".to_owned()],
        decision: "Deny".to_owned(),
        resource: resource.to_owned(),
        source_ips: Vec::new(),
    };
    normalized_entries(&[PolicyInfo { entries: vec![entry], policy_type: policy_type.map(str::to_owned) }])
}

/// Returns the entries that `policies` set. They are imported into a placeholder user, because the import normalizes
/// policy types and resources to the spelling that the user set uses.
fn normalized_entries(policies: &[PolicyInfo]) -> Option<ExplicitValues> {
    let info =
        UserInfo { username: "placeholder".to_owned(), password: Some("unused".to_owned()), ..UserInfo::default() };
    let mut table = AccessTable::default();
    table.import(&info, policies).ok()?;
    table.user(&info.username).cloned().map(ExplicitValues::Entries)
}

/// Decodes the user of a request. The name comes from the header, and the other fields from the body.
fn user_info(command: &Command) -> Result<UserInfo, Error> {
    let username = UserRequest::decode(&command.ext)?.username.to_owned();
    if username.is_empty() {
        return Err(EditError::BlankName.into());
    }
    Ok(UserInfo { username, ..decode_body(command)? })
}

/// Decodes the JSON body. The parser's message is left out of the error because it may quote a password.
fn decode_body<T: DeserializeOwned>(command: &Command) -> Result<T, Error> {
    json::from_java(&command.body.to_bytes())
        .map_err(|_| Error::Body { code: command.code, reason: "it is not the expected JSON object".to_owned() })
}

/// Returns whether the table has exactly the user that `info` would create, apart from policies.
fn has_same_user(table: &AccessTable, info: &UserInfo) -> bool {
    let mut created = AccessTable::default();
    // If `info` is invalid, `created` stays empty and the comparison below fails.
    let _create_result = created.create_user(info, /* is_caller_super */ true);
    let fields = |table: &AccessTable| {
        table.user(&info.username).map(|user| (user.secret.clone(), user.is_super, user.is_enabled))
    };
    fields(table).is_some() && fields(table) == fields(&created)
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_auth::testing::{describe_users, user};

    #[test]
    fn deleting_policies_that_a_replica_has_not_seen_takes_effect_after_a_merge() {
        // `u:p Topic:b` describes user `u` with password `p` and a policy entry for topic `b`.
        for (resource, expected) in [("Topic:a", "u:p Topic:b"), ("", "u:p")] {
            let mut outdated = UserSet::default();
            outdated.put(outdated.next_stamp(Millis(1)), &user("u", "p", &[]));
            let mut up_to_date = outdated.clone();
            up_to_date.put(up_to_date.next_stamp(Millis(2)), &user("u", "p", &["a", "b"]));

            let mut command = Command { code: request::AUTH_DELETE_ACL, ..Command::default() };
            command.ext.set_text("subject", "User:u");
            command.ext.set_text("resource", resource);
            let table = outdated.to_table().0;
            assert!(apply(&command, (&mut outdated, &table), &[], Millis(3)).is_ok());
            up_to_date.merge(outdated);
            assert_eq!(describe_users(&up_to_date), [expected]);
        }
    }
}
