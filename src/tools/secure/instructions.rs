//! The text that `mqcontainer secure` prints. It is valid TOML: the settings to add, with the instructions as comments.

use super::{
    ADMIN_FILE, ADMIN_USER, CA_CERTIFICATE_FILE, CA_KEY_FILE, CONTAINER_SECRET_FILE, CONTAINER_USER,
    HTTP_PASSWORD_FILE, HTTP_USER, SERVER_CERTIFICATE_FILE, SERVER_KEY_FILE, TOOLS_FILE,
};

/// Returns the text for the secrets and certificates that were generated in `dir`. The path must contain no control
/// characters, because they are not escaped.
pub(super) fn text(dir: &str) -> String {
    let quoted_dir = dir.replace('\\', "\\\\").replace('"', "\\\"");
    format!(
        r#"# Add these settings to container.toml, into the existing tables where it has them.
# Every container of the cluster needs the same files, except {CA_KEY_FILE} and {TOOLS_FILE}.
# If the cluster is already in use, follow the steps in docs/security/README.md instead.

[security]
access_key = "{CONTAINER_USER}"
secret_key = "file:{quoted_dir}/{CONTAINER_SECRET_FILE}"
require_credentials = true
http.user = "{HTTP_USER}"
http.password = "file:{quoted_dir}/{HTTP_PASSWORD_FILE}"

[tls]
enable = true
ha.enable = true
server.mode = "enforcing"
ha.mode = "enforcing"
http.mode = "enforcing"  # readiness and liveness probes must use HTTPS too
server.certPath = "{quoted_dir}/{SERVER_CERTIFICATE_FILE}"
server.keyPath = "{quoted_dir}/{SERVER_KEY_FILE}"
client.trustCertPath = "{quoted_dir}/{CA_CERTIFICATE_FILE}"

[defaults]
authenticationEnabled = true
authorizationEnabled = true
initAuthenticationUser = "file:{quoted_dir}/{ADMIN_FILE}"

[proxy]  # only if the container runs a Proxy
authenticationEnabled = true
authorizationEnabled = true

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
#   export MQCONTAINER_CONNECTION={dir}/{TOOLS_FILE}
# mqadmin:
#   copy {dir}/{TOOLS_FILE} to $ROCKETMQ_HOME/conf, and put the -D options above in JAVA_OPT
# Prometheus:
#   scheme: https
#   tls_config: {{ca_file: {dir}/{CA_CERTIFICATE_FILE}}}
#   basic_auth: {{username: {HTTP_USER}, password_file: {dir}/{HTTP_PASSWORD_FILE}}}
"#
    )
}
