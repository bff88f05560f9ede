//! The text that `mqcontainer secure` prints. It is valid TOML: the settings to add, with the instructions as comments.

use super::{ADMIN_FILE, ADMIN_USER, CA_CERTIFICATE_FILE, CA_KEY_FILE, HTTP_PASSWORD_FILE, HTTP_USER, TOOLS_FILE};

/// Returns the text for the secrets and certificates that were generated in `dir`. The path must contain no control
/// characters, because they are not escaped.
pub(super) fn text(dir: &str) -> String {
    let quoted_dir = dir.replace('\\', "\\\\").replace('"', "\\\"");
    format!(
        r#"# Copy the directory, without {CA_KEY_FILE}, to every container, and name the copy in container.toml.
# Every port then requires credentials and TLS, so readiness and liveness probes must use HTTPS.
# If the cluster is already in use, follow the steps in docs/security/README.md instead.

[security]
directory = "{quoted_dir}"

# A client needs a user and TLS. Start with the super user "{ADMIN_USER}", whose password is in
# {dir}/{ADMIN_FILE}, and then create a user for each application: docs/security/users.md.
#
# Java remoting client:
#   new DefaultMQProducer(group, new AclClientRPCHook(new SessionCredentials("{ADMIN_USER}", password)))
#   -Dtls.enable=true -Dtls.test.mode.enable=false -Dtls.client.authServer=true
#   -Dtls.client.trustCertPath={dir}/{CA_CERTIFICATE_FILE}
# Java gRPC client:
#   .setCredentialProvider(new StaticSessionCredentialsProvider("{ADMIN_USER}", password)).enableSsl(true)
# mqcontainer commands:
#   export MQCONTAINER_CONNECTION={dir}
# mqadmin:
#   copy {dir}/{TOOLS_FILE} to $ROCKETMQ_HOME/conf, and put the -D options above in JAVA_OPT
# Prometheus:
#   scheme: https
#   tls_config: {{ca_file: {dir}/{CA_CERTIFICATE_FILE}}}
#   basic_auth: {{username: {HTTP_USER}, password_file: {dir}/{HTTP_PASSWORD_FILE}}}
"#
    )
}
