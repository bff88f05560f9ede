//! A client for the requests that manage users and policies, shared by the tests of stored and replicated users.

use mqcontainer::Credentials;
use mqcontainer_protocol::body::access::{AclInfo, UserInfo};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::json;
use serde_json::json;

use crate::support::requests::{command, command_with_body};
use crate::support::{TestClient, TestResult, until};

/// Gives a container the credentials of [`UserAdmin::container`].
pub const SECURITY: &str = "[security]\naccess_key = \"container\"\nsecret_key = \"the-secret-of-the-containers\"\n";

/// Sends requests as one user, or unsigned.
pub struct UserAdmin {
    peer: TestClient,
    credentials: Option<Credentials>,
}

impl UserAdmin {
    pub fn new(name: &str, password: &str) -> UserAdmin {
        UserAdmin { peer: TestClient::new(), credentials: Some(Credentials::new(name, password)) }
    }

    /// Returns a client that signs with the container's own credentials, which have all rights.
    pub fn container() -> UserAdmin {
        UserAdmin::new("container", "the-secret-of-the-containers")
    }

    pub fn anonymous() -> UserAdmin {
        UserAdmin { peer: TestClient::new(), credentials: None }
    }

    /// Sends a request on a new connection, because the broker may have restarted, and returns any response.
    pub async fn request(&self, broker: &str, mut command: Command) -> TestResult<Command> {
        self.credentials.iter().for_each(|credentials| credentials.sign(&mut command));
        self.peer.disconnect(broker);
        self.peer.call_any_code(broker, command).await
    }

    /// Sends a request and returns the response code.
    pub async fn code(&self, broker: &str, command: Command) -> TestResult<i32> {
        Ok(self.request(broker, command).await?.code)
    }

    /// Sends a request that must succeed.
    pub async fn call(&self, broker: &str, command: Command) -> TestResult<Command> {
        let response = self.request(broker, command).await?;
        if response.code != 0 {
            return Err(format!("{broker}: code {}: {:?}", response.code, response.remark).into());
        }
        Ok(response)
    }

    /// Repeats a change until it is acknowledged, as an operator would while a group is forming.
    pub async fn until_acknowledged(&self, broker: &str, command: Command) {
        until("the change is acknowledged", || async { self.call(broker, command.clone()).await.is_ok() }).await;
    }

    /// Describes each user as `name:password`, followed by its status if disabled, and by the resources of its
    /// policies.
    pub async fn users(&self, broker: &str) -> TestResult<Vec<String>> {
        let users: Vec<UserInfo> = self.list(broker, request::AUTH_LIST_USER).await?;
        let acls: Vec<AclInfo> = self.list(broker, request::AUTH_LIST_ACL).await?;
        let describe = |user: &UserInfo| {
            let mut text = format!("{}:{}", user.username, user.password.as_deref().unwrap_or("?"));
            if user.user_status.as_deref() != Some("enable") {
                text += " disabled";
            }
            let user_acls = acls.iter().filter(|acl| acl.subject == format!("User:{}", user.username));
            let entries = user_acls.flat_map(|acl| &acl.policies).flat_map(|policy| &policy.entries);
            entries.fold(text, |text, entry| format!("{text} {}", entry.resource))
        };
        Ok(users.iter().map(describe).collect())
    }

    async fn list<T: serde::de::DeserializeOwned>(&self, broker: &str, code: i32) -> TestResult<Vec<T>> {
        let body = self.call(broker, command(code, &[])).await?.body.to_bytes();
        Ok(if body.is_empty() { Vec::new() } else { json::from_java(&body)? })
    }

    /// Waits until `users` returns `expected`.
    pub async fn until_users(&self, broker: &str, expected: &[&str]) {
        let description = format!("{broker} has the users {expected:?}");
        until(&description, || async { self.users(broker).await.is_ok_and(|users| users == expected) }).await;
    }
}

pub fn create_user(name: &str, password: &str, user_type: &str) -> Command {
    let body = json!({ "password": password, "userType": user_type });
    command_with_body(request::AUTH_CREATE_USER, &[("username", name)], &body)
}

pub fn update_user(name: &str, field: &str, value: &str) -> Command {
    command_with_body(request::AUTH_UPDATE_USER, &[("username", name)], &json!({ field: value }))
}

pub fn delete_user(name: &str) -> Command {
    command(request::AUTH_DELETE_USER, &[("username", name)])
}

/// Allows all actions on a resource.
pub fn grant(name: &str, resource: &str) -> Command {
    let subject = format!("User:{name}");
    let entry = json!({ "resource": resource, "actions": ["All"], "decision": "Allow" });
    let body = json!({ "subject": subject, "policies": [{ "entries": [entry] }] });
    command_with_body(request::AUTH_CREATE_ACL, &[("subject", &subject)], &body)
}

/// Deletes the user's policy entry for `resource`, or all of the user's entries if `resource` is empty.
pub fn revoke(name: &str, resource: &str) -> Command {
    command(request::AUTH_DELETE_ACL, &[("subject", &format!("User:{name}")), ("resource", resource)])
}
