//! Certificates and keys as `openssl` writes them, and clients that use them.

use std::path::PathBuf;
use std::process::Command;

use mqcontainer_remoting::{TlsClientOptions, TlsIdentity};
use tempfile::TempDir;

// Options of `openssl genpkey` for two kinds of key.
pub const P256: &str = "-algorithm ec -pkeyopt ec_paramgen_curve:P-256";
pub const RSA: &str = "-algorithm rsa -pkeyopt rsa_keygen_bits:2048";

/// A directory with the certificate authority `ca`. Each certificate NAME has the files NAME.crt and NAME.key.
pub struct Certificates(TempDir);

impl Certificates {
    pub fn new() -> Certificates {
        let certificates = Certificates(tempfile::tempdir().unwrap());
        std::fs::write(certificates.path("empty.cnf"), "[req]\ndistinguished_name = dn\n[dn]\n").unwrap();
        certificates.authority("ca");
        certificates
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    pub fn openssl(&self, arguments: &str) {
        let output = Command::new("openssl").args(arguments.split_whitespace()).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Creates a self-signed certificate that may issue others. All authorities have the same subject.
    pub fn authority(&self, name: &str) {
        self.openssl(&format!("genpkey {P256} -out {name}.key"));
        self.openssl(&format!(
            "req -x509 -config empty.cnf -subj /CN=authority -addext basicConstraints=CA:TRUE -key {name}.key \
             -out {name}.crt"
        ));
    }

    /// Creates a version 3 certificate for 127.0.0.1.
    pub fn issue(&self, name: &str, issuer: &str, key_options: &str) {
        std::fs::write(self.path("names.ext"), "subjectAltName = IP:127.0.0.1\n").unwrap();
        self.create_signing_request(name, key_options);
        self.openssl(&format!(
            "x509 -req -in {name}.csr -CA {issuer}.crt -CAkey {issuer}.key -set_serial 3 -extfile names.ext \
             -out {name}.crt"
        ));
    }

    /// Creates a version 1 certificate.
    pub fn issue_version_1(&self, name: &str, issuer: &str, key_options: &str) {
        let files = format!("-in {name}.csr -CA {issuer}.crt -CAkey {issuer}.key -set_serial 1 -out {name}.crt");
        self.create_signing_request(name, key_options);
        self.openssl(&format!("x509 -req {files}"));
        // OpenSSL 3.2 and later write version 1 only on request.
        if self.version(name) != 1 {
            self.openssl(&format!("req -x509v1 -config empty.cnf {files}"));
        }
        assert_eq!(self.version(name), 1);
    }

    /// Creates a certificate whose validity has ended.
    pub fn issue_expired(&self, name: &str, issuer: &str, key_options: &str) {
        self.create_signing_request(name, key_options);
        // The versions of OpenSSL that have these options can refuse a negative number of days.
        let help = Command::new("openssl").args(["x509", "-help"]).output().unwrap();
        let has_dates = String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).contains("-not_after");
        let validity = if has_dates { "-not_before 20200101000000Z -not_after 20200102000000Z" } else { "-days -1" };
        self.openssl(&format!(
            "x509 -req -in {name}.csr -CA {issuer}.crt -CAkey {issuer}.key -set_serial 2 {validity} -out {name}.crt"
        ));
    }

    fn create_signing_request(&self, name: &str, key_options: &str) {
        self.openssl(&format!("genpkey {key_options} -out {name}.key"));
        self.openssl(&format!("req -new -config empty.cnf -subj /CN={name} -key {name}.key -out {name}.csr"));
    }

    fn version(&self, name: &str) -> u32 {
        let text = std::fs::read(self.path(&format!("{name}.crt"))).unwrap();
        x509_parser::pem::parse_x509_pem(&text).unwrap().1.parse_x509().unwrap().version().0 + 1
    }

    /// Returns the `[tls]` configuration lines with which `side` (server or client) presents the certificate `name`.
    pub fn keys(&self, side: &str, name: &str) -> String {
        let [certificate, key] = ["crt", "key"].map(|extension| self.path(&format!("{name}.{extension}")));
        format!("{side}.certPath = {certificate:?}\n{side}.keyPath = {key:?}\n")
    }

    /// Returns the `[tls]` configuration line with which `side` trusts the certificate `name`.
    pub fn trust(&self, side: &str, name: &str) -> String {
        format!("{side}.trustCertPath = {:?}\n", self.path(&format!("{name}.crt")))
    }

    /// Returns the options of a client that trusts the certificate `trusted` and presents `presented`.
    pub fn client(&self, trusted: &str, presented: Option<&str>) -> TlsClientOptions {
        let mut options = TlsClientOptions::default();
        options.trusted = Some(self.path(&format!("{trusted}.crt")));
        options.identity = presented.map(|name| TlsIdentity {
            certificate: self.path(&format!("{name}.crt")),
            key: self.path(&format!("{name}.key")),
            password: None,
        });
        options
    }
}
