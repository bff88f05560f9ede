//! Construction of the [`Security`] options from `[security]`, or from the keys that begin with `security.` in a Java
//! properties or JSON file.

use mqcontainer_auth::AddressList;

use super::checked::Security;
use super::error::{Error, Errors, SourceLocation};
use super::host_env::HostEnv;
use super::keys::Section;
use super::raw::RawTable;
use super::resolve::{Diagnostics, resolve};
use super::secrets;
use super::values::{Value, Values};
use crate::advice::Advice;

/// The prefix of the keys of `[security]` in a file that has no tables.
pub(super) const PREFIX: &str = "security.";

pub(super) const TRUSTED_NETWORKS_KEY: &str = "trusted_networks";

/// The default of that key.
pub(super) const TRUSTED_NETWORKS_VARIABLE: &str = "MQCONTAINER_TRUSTED_NETWORKS";

/// `[security]`. The networks are kept apart, because only they can change without a restart.
pub(super) struct SecurityTable {
    pub options: Security,
    pub trusted_networks: Option<AddressList>,
}

/// One key per kind of port, which makes that port require credentials. Each defaults to `require_credentials`.
const REQUIRE_CREDENTIALS_KEYS: [&str; 6] = [
    "namesrv.require_credentials",
    "controller.require_credentials",
    "admin.require_credentials",
    "ha.require_credentials",
    "raft.require_credentials",
    "http.require_credentials",
];

/// Builds the options. Returns `None` after adding the errors to `diagnostics` if a value is invalid.
pub(super) fn build(
    table: Option<&RawTable>,
    file_start: &SourceLocation,
    host_env: &HostEnv,
    diagnostics: &mut Diagnostics,
) -> Option<SecurityTable> {
    let (location, entries) = table.map_or((file_start, [].as_slice()), |table| (&table.location, &table.entries));
    let port_default = |key: &str, values: &Values| {
        REQUIRE_CREDENTIALS_KEYS.contains(&key).then(|| Value::Bool(values.bool("require_credentials")))
    };
    let values = resolve(Section::Security, location, entries, port_default, diagnostics)?;
    let mut values = secrets::load(values, host_env, diagnostics)?;
    values.expand_home("audit.file", host_env);
    check_credentials(&values, &mut diagnostics.errors);
    check_ports(&values, &mut diagnostics.errors);
    if values.bool("allow_open_access") {
        const WARNING: &str =
            "this file can open a secured store without a confirmation; remove the key after the start";
        diagnostics.warnings.push(&values.location("allow_open_access"), "allow_open_access", WARNING);
    }
    let trusted_networks = match values.is_set(TRUSTED_NETWORKS_KEY) {
        true => Some(values.networks(TRUSTED_NETWORKS_KEY)),
        false => networks_of_environment(host_env, &mut diagnostics.errors),
    };
    check_trusted_networks(trusted_networks.as_ref(), &values, host_env, diagnostics);
    Some(SecurityTable { options: Security::from_values(&values), trusted_networks })
}

fn check_trusted_networks(
    networks: Option<&AddressList>,
    values: &Values,
    host_env: &HostEnv,
    diagnostics: &mut Diagnostics,
) {
    let place = values.is_set(TRUSTED_NETWORKS_KEY).then(|| values.location(TRUSTED_NETWORKS_KEY));
    if let Some(place) = place.as_ref().filter(|_| variable_text(host_env).is_some()) {
        const WARNING: &str =
            "set here, so MQCONTAINER_TRUSTED_NETWORKS has no effect; list all networks in one of them";
        diagnostics.warnings.push(place, TRUSTED_NETWORKS_KEY, WARNING);
    }
    // One mistyped digit must not admit every address.
    let is_typo = |network: &String| network.ends_with("/0") && !["0.0.0.0/0", "::/0"].contains(&network.as_str());
    if let Some(network) = networks.into_iter().flat_map(AddressList::to_strings).find(is_typo) {
        diagnostics.errors.push(Error::BadValue {
            key: (if place.is_some() { TRUSTED_NETWORKS_KEY } else { TRUSTED_NETWORKS_VARIABLE }).to_owned(),
            place,
            value: format!("{network:?}"),
            expected: "a longer prefix, because /0 admits every address; for that, write 0.0.0.0/0 or ::/0".to_owned(),
        });
    }
}

fn variable_text(host_env: &HostEnv) -> Option<String> {
    (host_env.var)(TRUSTED_NETWORKS_VARIABLE).filter(|text| !text.trim().is_empty())
}

fn networks_of_environment(host_env: &HostEnv, errors: &mut Errors) -> Option<AddressList> {
    let text = variable_text(host_env)?;
    let networks = text.parse().ok();
    if networks.is_none() {
        errors.push(Error::BadValue {
            place: None,
            key: format!("environment variable {TRUSTED_NETWORKS_VARIABLE}"),
            value: format!("{text:?}"),
            expected: "IP addresses and networks such as 10.0.0.0/8, separated by commas".to_owned(),
        });
    }
    networks
}

fn check_credentials(values: &Values, errors: &mut Errors) {
    const NAME_AND_PASSWORD_KEYS: [(&str, &str); 3] = [
        ("access_key", "secret_key"),
        ("alternate_access_key", "alternate_secret_key"),
        ("http.user", "http.password"),
    ];
    let mut report =
        |key: &str, message: String| errors.push(Error::Contradiction { place: values.location(key), what: message });
    for (name_key, password_key) in NAME_AND_PASSWORD_KEYS {
        let name = values.text(name_key);
        match (name.is_empty(), values.secret(password_key)) {
            (true, None) => continue,
            (true, Some(_)) => report(password_key, format!("{password_key} without {name_key}: set both")),
            (false, None) => report(name_key, format!("{name_key} without {password_key}: set both")),
            (false, Some(_)) => {}
        }
        // These characters delimit the user name: a colon in HTTP Basic authentication, and a slash or a comma in
        // gRPC's authorization header.
        if !name.chars().all(|c| c.is_ascii_graphic() && !":/,".contains(c)) {
            report(name_key, format!("{name_key} must be printable ASCII without spaces, colons, slashes or commas"));
        }
    }
    let http_user = values.text("http.user");
    for other in ["access_key", "alternate_access_key"] {
        if !http_user.is_empty() && values.text(other) == http_user {
            report("http.user", format!("http.user is the same as {other}: choose another name"));
        }
    }
    if http_user.is_empty() && values.secret("http.alternate_password").is_some() {
        report("http.alternate_password", "http.alternate_password without http.user: set both".to_owned());
    }
    if values.is_set("stage") && !values.is_set("directory") {
        report("stage", format!("stage without directory: name the directory that {} wrote", Advice::secure()));
    }
    if values.text("access_key").is_empty() && !values.text("alternate_access_key").is_empty() {
        report("alternate_access_key", "alternate_access_key without access_key: set the main pair first".to_owned());
    }
}

/// Reports each port that requires credentials although none are configured. Also reports `namesrv.close_routes`, which
/// makes route queries require credentials, if the NameServer port does not require them.
fn check_ports(values: &Values, errors: &mut Errors) {
    let has_credentials = |port_key: &str| {
        !values.text("access_key").is_empty() || (port_key.starts_with("http.") && !values.text("http.user").is_empty())
    };
    for port_key in REQUIRE_CREDENTIALS_KEYS {
        if values.bool(port_key) && !has_credentials(port_key) {
            let key = if values.is_set(port_key) { port_key } else { "require_credentials" };
            let message = format!("{key} without access_key and secret_key: create them with {}", Advice::secure());
            errors.push(Error::Contradiction { place: values.location(key), what: message });
        }
    }
    if values.bool("namesrv.close_routes") && !values.bool("namesrv.require_credentials") {
        let message = "namesrv.close_routes without namesrv.require_credentials: set both".to_owned();
        errors.push(Error::Contradiction { place: values.location("namesrv.close_routes"), what: message });
    }
}
