//! Computed defaults and consistency checks for the access control keys of brokers and the Proxy.
//!
//! Unless `authenticationEnabled` is set, malformed credentials or an unknown Java class cause only a warning. Java
//! does not read these keys in that case either.

use std::path::PathBuf;

use mqcontainer_auth::yaml::Node;
use mqcontainer_auth::{Credentials, Secret};
use mqcontainer_protocol::json;
use serde_json::{Map, Value as Json, json};

use super::error::Error;
use super::host_env::HostEnv;
use super::keys::Section;
use super::pasted_text::{advice_on_json_quotes, plain_json, yaml_text};
use super::quotas;
use super::resolve::Diagnostics;
use super::rules::normalize_path;
use super::system_properties::ACL_FILE;
use super::values::{Entry, Value, Values};

/// A configuration key whose value is a JSON object with a name and a secret. `name_field` and `secret_field` are the
/// names of those two JSON members.
pub(super) struct CredentialsKey {
    key: &'static str,
    name_field: &'static str,
    secret_field: &'static str,
}

/// The super user to create at startup.
pub(super) const INITIAL_USER: CredentialsKey =
    CredentialsKey { key: "initAuthenticationUser", name_field: "username", secret_field: "password" };

/// The credentials with which a broker or the Proxy signs its own requests to brokers.
pub(super) const INNER_CREDENTIALS: CredentialsKey =
    CredentialsKey { key: "innerClientAuthenticationCredentials", name_field: "accessKey", secret_field: "secretKey" };

impl CredentialsKey {
    /// Returns the credentials, or `None` if the key is unset or malformed. The parser's error is dropped because it
    /// may quote the secret.
    pub(super) fn read(&self, values: &Values) -> Option<Credentials> {
        let object: Map<String, Json> =
            json::from_java(plain_json(values.secret(self.key)?.expose()).as_bytes()).ok()?;
        let field = |name: &str| match object.get(name)? {
            Json::String(text) if !text.trim().is_empty() => Some(text.clone()),
            Json::Number(number) => Some(number.to_string()),
            _ => None,
        };
        Some(Credentials { access_key: field(self.name_field)?, secret_key: Secret::new(field(self.secret_field)?) })
    }
}

/// The keys that name a Java class, each with the built-in classes that RocketMQ provides for it. The names omit the
/// prefix `org.apache.rocketmq.`.
const JAVA_CLASSES: [(&str, &[&str]); 6] = [
    ("authenticationProvider", &["auth.authentication.provider.DefaultAuthenticationProvider"]),
    ("authorizationProvider", &["auth.authorization.provider.DefaultAuthorizationProvider"]),
    (
        "authenticationMetadataProvider",
        &[
            "auth.authentication.provider.LocalAuthenticationMetadataProvider",
            "proxy.auth.ProxyAuthenticationMetadataProvider",
        ],
    ),
    (
        "authorizationMetadataProvider",
        &[
            "auth.authorization.provider.LocalAuthorizationMetadataProvider",
            "proxy.auth.ProxyAuthorizationMetadataProvider",
        ],
    ),
    (
        "authenticationStrategy",
        &[
            "auth.authentication.strategy.StatelessAuthenticationStrategy",
            "auth.authentication.strategy.StatefulAuthenticationStrategy",
        ],
    ),
    (
        "authorizationStrategy",
        &[
            "auth.authorization.strategy.StatelessAuthorizationStrategy",
            "auth.authorization.strategy.StatefulAuthorizationStrategy",
        ],
    ),
];

/// Returns the key that enables ACL 1.0 in `section`.
pub(super) fn acl_v1_enable_key(section: Section) -> &'static str {
    if section == Section::Proxy { "enableACL" } else { "aclEnable" }
}

/// Returns the computed default of an access control key.
pub(super) fn computed_default(key: &str, host_env: &HostEnv) -> Option<Value> {
    match key {
        "acl.file" => Some(Value::Path(match host_env.system_property(ACL_FILE) {
            // Java appends the property to ROCKETMQ_HOME even if it begins with a slash.
            Some(file) => normalize_path(&rocketmq_home(host_env).join(file.trim_start_matches('/'))),
            None => conf_dir(host_env).join("plain_acl.yml"),
        })),
        "acl.directory" => Some(Value::Path(conf_dir(host_env).join("acl"))),
        _ => None,
    }
}

fn rocketmq_home(host_env: &HostEnv) -> PathBuf {
    PathBuf::from((host_env.var)("ROCKETMQ_HOME").unwrap_or_default())
}

fn conf_dir(host_env: &HostEnv) -> PathBuf {
    rocketmq_home(host_env).join("conf")
}

/// Checks that the access control keys of one broker or of the Proxy are consistent.
pub(super) fn check(values: &Values, diagnostics: &mut Diagnostics) {
    check_enable_keys(values, diagnostics);
    let authenticates = values.bool("authenticationEnabled");
    // Reports an error if authentication is enabled, and otherwise only a warning.
    let mut report = |key: &str, message: String| match authenticates {
        true => diagnostics.errors.push(Error::Contradiction { place: values.location(key), what: message }),
        false => {
            const WARNING: &str = "the value is ignored, and becomes an error with authenticationEnabled";
            diagnostics.warnings.push(&values.location(key), key, WARNING);
        }
    };
    for credentials in [INITIAL_USER, INNER_CREDENTIALS] {
        let CredentialsKey { key, name_field, secret_field } = credentials;
        if let Some(secret) = values.secret(key).filter(|_| credentials.read(values).is_none()) {
            let form = format!(r#"{{"{name_field}":"...","{secret_field}":"..."}}"#);
            report(key, format!("{key} must be JSON of the form {form}{}", advice_on_json_quotes(secret.expose())));
        }
    }
    for (key, classes) in JAVA_CLASSES {
        let class = values.text(key);
        let is_built_in = class.strip_prefix("org.apache.rocketmq.").is_some_and(|name| classes.contains(&name));
        if !class.is_empty() && !is_built_in {
            report(key, format!("{key} = {class}: Java plug-ins cannot be loaded; remove the key to use ACL 2.0"));
        }
    }
    // This is no error, because the user's password may have been changed since its creation.
    if let (Some(user), Some(inner)) = (INITIAL_USER.read(values), INNER_CREDENTIALS.read(values))
        && authenticates
        && user.access_key == inner.access_key
        && user.secret_key.expose() != inner.secret_key.expose()
    {
        const WARNING: &str = "names the user of initAuthenticationUser with another password, so other brokers refuse \
                               its requests, and a slave gets no topics; give both keys the user's current password";
        diagnostics.warnings.push(&values.location(INNER_CREDENTIALS.key), INNER_CREDENTIALS.key, WARNING);
    }
}

/// Checks the keys that turn authentication, authorization and ACL 1.0 on, and the quotas that depend on them.
fn check_enable_keys(values: &Values, diagnostics: &mut Diagnostics) {
    let v1_key = acl_v1_enable_key(values.section);
    let [authenticates, authorizes, uses_v1] =
        ["authenticationEnabled", "authorizationEnabled", v1_key].map(|key| values.bool(key));
    let contradiction =
        |key: &str, message: String| Error::Contradiction { place: values.location(key), what: message };
    if authorizes && !authenticates {
        let message = "authorizationEnabled without authenticationEnabled: any client could claim to be any user; \
                       enable both";
        diagnostics.errors.push(contradiction("authorizationEnabled", message.to_owned()));
    } else if uses_v1 && authorizes {
        diagnostics.warnings.push(&values.location(v1_key), v1_key, "ignored because ACL 2.0 is enabled");
    } else if uses_v1 && authenticates {
        let message = format!(
            "{v1_key} (ACL 1.0) and authenticationEnabled (ACL 2.0) cannot be combined: remove one of them, or add \
             authorizationEnabled to use ACL 2.0 alone"
        );
        diagnostics.errors.push(contradiction(v1_key, message));
    } else if authenticates && !values.is_set("authorizationEnabled") {
        // Neither default is safe: false lets every user do everything, and true would refuse the clients of a file
        // that was written for Java, whose users need no policies.
        let message = "authenticationEnabled also needs authorizationEnabled: set it to true, so that a user may do \
                       only what its policies allow, or to false, so that every user may also delete topics and change \
                       users";
        diagnostics.errors.push(contradiction("authenticationEnabled", message.to_owned()));
    }
    let quotas = quotas::limits(values);
    let has_user_quotas = !quotas.send.users.is_unlimited() || !quotas.receive.users.is_unlimited();
    if has_user_quotas && !authenticates && !uses_v1 {
        const WARNING: &str = "has no effect without authenticationEnabled, because senders are anonymous";
        diagnostics.warnings.push(&values.location, "quota.user", WARNING);
    }
}

/// With `enableAclRpcHookForClusterMode`, a Proxy without `innerClientAuthenticationCredentials` signs its requests
/// with the credentials that `mqadmin` uses. This function reads them from `conf/tools.yml`, as in Java.
pub(super) fn read_tools_credentials(values: &mut Values, host_env: &HostEnv, diagnostics: &mut Diagnostics) {
    const KEY: &str = "enableAclRpcHookForClusterMode";
    if !values.bool(KEY) || values.secret(INNER_CREDENTIALS.key).is_some() {
        return;
    }
    let content = (host_env.read)(&conf_dir(host_env).join("tools.yml")).ok();
    match content.and_then(|content| credentials_as_json(&yaml_text(&content))) {
        Some(text) => {
            values
                .entries
                .insert(INNER_CREDENTIALS.key, Entry { value: Value::Secret(Secret::new(text)), location: None });
        }
        None => {
            const WARNING: &str =
                "has no effect: $ROCKETMQ_HOME/conf/tools.yml is missing, is malformed or lacks accessKey or secretKey";
            diagnostics.warnings.push(&values.location(KEY), KEY, WARNING);
        }
    }
}

/// Converts the text of a `tools.yml` into a value of `innerClientAuthenticationCredentials`.
fn credentials_as_json(tools_file: &str) -> Option<String> {
    let file = Node::parse(tools_file).ok()?;
    let [access_key, secret_key] = ["accessKey", "secretKey"].map(|key| file.get_text(key).ok().flatten());
    Some(json!({ "accessKey": access_key?, "secretKey": secret_key? }).to_string())
}
