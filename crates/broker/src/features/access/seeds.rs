//! Seed users: the users that a broker creates from its configuration when it starts. They are
//! `initAuthenticationUser`, `innerClientAuthenticationCredentials`, and the accounts of ACL 1.0 (Java:
//! `AuthMigrator`).
//!
//! As in Java, an existing user is not changed. Unlike in Java, a deleted user is not created again, because a restart
//! of any replica would otherwise undo the revocation for the whole group.
//!
//! The user set holds the broker's users and remembers deletions. When replicas merge their user sets, the entry with
//! the higher stamp (version) wins. A seed's stamp is lower than that of any change made by an admin request.

use mqcontainer_auth::user_set::{Stamp, UserSet};
use mqcontainer_auth::{AccessTable, PlainAcl};
use mqcontainer_config::Broker;
use mqcontainer_env::Disk;
use mqcontainer_protocol::body::access::UserInfo;
use mqcontainer_protocol::ids::Millis;

use super::file::LoadError;

/// Adds the configured users, except those that already exist or were deleted. Blocks on disk I/O.
pub(super) fn add_configured_users(
    user_set: &mut UserSet,
    config: &Broker,
    disk: &dyn Disk,
    now: Millis,
) -> Result<(), LoadError> {
    let broker = &config.identity;
    let (mut table, _) = user_set.to_table();
    let configured = configured_users(config)?;
    let migrated = migrated_users(config, disk).map_err(LoadError::Migration)?;
    for user in configured.users().chain(migrated.users()) {
        let name = &*user.name;
        if table.user(name).is_some() {
            continue;
        }
        if user_set.has_user_or_deletion(name) {
            tracing::warn!(%broker, user = name, "a user of the configuration was deleted and is not created again; use createUser or remove it from the configuration");
            continue;
        }
        table
            .add(user.clone())
            .map_err(|error| LoadError::InvalidConfiguredUser { name: name.to_owned(), reason: error.to_string() })?;
        user_set.put(Stamp::seed(now), user);
        tracing::info!(%broker, user = name, is_super = user.is_super, "created a user from the configuration");
    }
    // `IDENTITY` is a file of the RocksDB database in which a Java broker keeps its users.
    if !user_set.has_admin_changes() && disk.exists(&config.store.config_dir().join("users/IDENTITY")) {
        tracing::warn!(
            %broker,
            "this store holds users and policies in RocksDB (config/users/, config/acls/), which are not read. Export \
             them from a running Java broker as docs/reference/java-stores.md describes"
        );
    }
    Ok(())
}

/// Returns the super users of `initAuthenticationUser` and `innerClientAuthenticationCredentials`.
fn configured_users(config: &Broker) -> Result<AccessTable, LoadError> {
    let mut table = AccessTable::default();
    for credentials in config.access.initial_user.iter().chain(&config.access.inner_credentials) {
        let info = UserInfo {
            password: Some(credentials.secret_key.expose().to_owned()),
            user_status: None,
            user_type: Some("Super".to_owned()),
            username: credentials.access_key.clone(),
        };
        if table.user(&info.username).is_none() {
            let is_caller_super = true;
            let created = table.create_user(&info, is_caller_super);
            created
                .map_err(|error| LoadError::InvalidConfiguredUser { name: info.username, reason: error.to_string() })?;
        }
    }
    Ok(table)
}

/// Returns the ACL 1.0 accounts converted to users, or an empty table unless `migrateAuthFromV1Enabled` is set.
fn migrated_users(config: &Broker, disk: &dyn Disk) -> Result<AccessTable, String> {
    if !config.access.migrates_from_v1 {
        return Ok(AccessTable::default());
    }
    let (broker, main_file) = (&config.identity, &config.access.acl_file);
    let files = config.access.read_acl_files(disk)?;
    if files.is_empty() {
        tracing::warn!(%broker, file = %main_file.display(), "migrateAuthFromV1Enabled is set, but there is no ACL 1.0 file");
    }
    let acl = PlainAcl::parse(files).map_err(|error| error.to_string())?;
    let (table, notes) = acl.migrate();
    for note in acl.warnings().iter().cloned().chain(notes.iter().map(ToString::to_string)) {
        tracing::warn!(%broker, "migration from ACL 1.0: {note}");
    }
    Ok(table)
}
