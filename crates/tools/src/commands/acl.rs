//! `mqcontainer acl`: edits the policies of users, explains decisions, and previews a migration from ACL 1.0.
//!
//! A policy entry allows or denies a user some actions on one resource. A command's `scope` selects the brokers to
//! which it applies.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use mqcontainer_admin::internal::Named;
use mqcontainer_admin::{AclEntry, AdminClient, Applied, Change, Partial, Scope, User};
use mqcontainer_auth::{AddressList, Effect, PlainAcl, PolicyType, Resource, ResourcePattern};
use mqcontainer_config::pasted_text::yaml_text;
use mqcontainer_env::{Disk, SystemDisk};
use mqcontainer_protocol::headers::access::ExplainRequest;
use mqcontainer_protocol::typed_text::split_list;
use serde_json::json;

use super::output::Table;
use super::topic::print_applied;
use super::values::ScopeOptions;
use super::{Error, Output, user};

#[derive(Args)]
pub struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// List the policy entries of all users
    List {
        #[command(flatten)]
        scope: ScopeOptions,
    },
    /// Show the policy entries of a user
    Show {
        /// The user
        user: String,
        #[command(flatten)]
        scope: ScopeOptions,
    },
    /// Add an entry for a resource that has none
    Create(Entry),
    /// Replace the entry for a resource
    Update(Entry),
    /// Delete the entry for a resource, or all entries of a user
    Delete(Delete),
    /// Show whether a user may do something, and why; exit code 0 only if it may
    Explain(Explain),
    /// Show the users and policies that ACL 1.0 files would become, and what is lost; changes nothing
    Migrate {
        /// The files, such as conf/plain_acl.yml; of two accounts with the same name, the first counts
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
}

#[derive(Args)]
struct Entry {
    /// The user
    user: String,
    /// Topic:NAME, Group:NAME or Cluster:NAME, where NAME may end with *; or * for everything
    resource: ResourcePattern,
    /// Pub, Sub, Create, Update, Delete, Get, List or All, separated by commas
    #[arg(required = true, value_delimiter = ',')]
    actions: Vec<mqcontainer_auth::Action>,
    /// Deny the actions instead of allowing them
    #[arg(long)]
    deny: bool,
    /// Only for clients at this IP address or in this CIDR range; can be repeated
    #[arg(long = "source-ip", value_name = "ADDRESS", value_delimiter = ',')]
    source_ips: Vec<String>,
    /// Custom, or Default, which applies if no Custom entry matches
    #[arg(long, default_value = "Custom")]
    policy: PolicyType,
    #[command(flatten)]
    scope: ScopeOptions,
}

#[derive(Args)]
struct Delete {
    /// The user
    user: String,
    /// The resource of the entry
    #[arg(required_unless_present = "all")]
    resource: Option<ResourcePattern>,
    /// The policy of the entry: Custom or Default [default: Custom, and Default if that entry allows something]
    #[arg(long)]
    policy: Option<PolicyType>,
    /// Delete all entries of both policies
    #[arg(long, conflicts_with_all = ["resource", "policy"])]
    all: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    scope: ScopeOptions,
}

#[derive(Args)]
struct Explain {
    /// The user, or the ACL 1.0 account
    user: String,
    /// Topic:NAME, Group:NAME or Cluster:NAME
    resource: Resource<'static>,
    /// Pub, Sub, Create, Update, Delete, Get or List
    action: mqcontainer_auth::Action,
    /// The address from which the user connects [default: that of this machine]
    #[arg(long, value_name = "ADDRESS")]
    source_ip: Option<IpAddr>,
    #[command(flatten)]
    scope: ScopeOptions,
}

impl Arguments {
    pub(super) fn is_change(&self) -> bool {
        !matches!(self.action, Action::List { .. } | Action::Show { .. } | Action::Explain(_) | Action::Migrate { .. })
    }
}

pub(super) async fn run(arguments: Arguments, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    match arguments.action {
        Action::List { scope } => show(None, scope, admin, out).await,
        Action::Show { user, scope } => show(Some(&user), scope, admin, out).await,
        Action::Create(entry) => put(entry, PutMode::Create, admin, out).await,
        Action::Update(entry) => put(entry, PutMode::Replace, admin, out).await,
        Action::Delete(arguments) => delete(arguments, admin, out).await,
        Action::Explain(query) => explain(query, admin, out).await,
        Action::Migrate { files } => migrate(&files, out),
    }
}

async fn show(user: Option<&str>, scope: ScopeOptions, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let users = out.warn_and_take_value(admin.users(user, &scope.into()).await?);
    out.show(&users, |out| out.table(&table(&users)))
}

/// Whether `put` adds a new entry or replaces an existing one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PutMode {
    Create,
    Replace,
}

async fn put(arguments: Entry, mode: PutMode, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let Entry { user, resource, actions, deny, source_ips, policy, scope } = arguments;
    // Brokers accept a resource name that contains a comma, a space or a `*` before its end, as Java brokers do. An
    // entry with such a name would never match, so reject it here.
    if let ResourcePattern::Literal(_, name) | ResourcePattern::Prefix(_, name) = &resource
        && name.contains([',', '*', ' '])
    {
        return Err(Error::Failed(format!("{resource} matches nothing: give one name, with * only at its end")));
    }
    let sources = AddressList::parse(source_ips.iter().flat_map(|list| split_list(list)));
    let sources = sources.map_err(|error| Error::Failed(format!("--source-ip: {error}")))?;
    let entry = AclEntry {
        policy: policy.to_string(),
        resource: resource.to_string(),
        actions: actions.iter().map(ToString::to_string).collect(),
        decision: if deny { Effect::Deny } else { Effect::Allow }.to_string(),
        source_ips: sources.to_strings(),
    };
    let replaces_existing = mode == PutMode::Replace;
    let scope = Scope::from(scope);
    let admin = &admin.in_cluster_of(Named::User(&user), &scope).await?;
    let mut old_entries = entries_for(&user, &entry.resource, &scope, admin).await?;
    old_entries.retain(|old| old.policy == entry.policy);
    let mut revoked = &actions_of(&old_entries, Effect::Allow) - &actions_of([&entry], Effect::Allow);
    revoked.extend(actions_of([&entry], Effect::Deny));
    let applied = admin.put_acl_entry(&user, entry, replaces_existing, &scope).await?;
    print_applied(&format!("the entry of {user} for {resource}"), applied, out)?;
    warn_if_still_allowed(&user, &resource, revoked, &scope, admin, out).await;
    Ok(())
}

async fn delete(arguments: Delete, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let Delete { user, resource, policy, yes, scope, .. } = arguments;
    let scope = Scope::from(scope);
    let admin = &admin.in_cluster_of(Named::User(&user), &scope).await?;
    let Some(pattern) = resource else {
        let description = format!("all entries of {user}");
        out.confirm(yes, format_args!("delete {description}"))?;
        return print_applied(&description, admin.delete_acl_entries(&user, None, &scope).await?, out);
    };
    let resource = pattern.to_string();
    let mut entries = entries_for(&user, &resource, &scope, admin).await?;
    // Each request names its policy, because a Java broker would otherwise keep a Default entry.
    entries.retain(|entry| match policy {
        Some(policy) => entry.policy == policy.name(),
        None => entry.policy == PolicyType::Custom.name() || entry.decision == Effect::Allow.name(),
    });
    let mut policies: BTreeSet<&str> = entries.iter().map(|entry| entry.policy.as_str()).collect();
    if policies.is_empty() {
        // The deletion then says what is missing.
        policies.insert(policy.unwrap_or(PolicyType::Custom).name());
    }
    let description = match policies.len() {
        1 => format!("the entry of {user} for {resource}"),
        _ => format!("the Custom and Default entries of {user} for {resource}"),
    };
    out.confirm(yes, format_args!("delete {description}"))?;
    let mut result = Partial::<Vec<Applied>>::default();
    // Default comes first, so that its right never applies in place of a Custom denial.
    for policy in policies.into_iter().rev() {
        let deletion = admin.delete_acl_entries(&user, Some((policy, resource.as_str())), &scope).await?;
        result.value.extend(deletion.collect_errors_into(&mut result.errors));
    }
    result.value.sort_by_key(|applied| (applied.broker.clone(), applied.change == Change::Unchanged));
    result.value.dedup_by(|later, first| later.broker == first.broker);
    result.errors.dedup();
    print_applied(&description, result, out)?;
    warn_if_still_allowed(&user, &pattern, actions_of(&entries, Effect::Allow), &scope, admin, out).await;
    Ok(())
}

/// Returns a user's entries for `resource` on all brokers that respond. The change reports the others.
async fn entries_for(user: &str, resource: &str, scope: &Scope, admin: &AdminClient) -> Result<Vec<AclEntry>, Error> {
    let variants = admin.users(Some(user), scope).await?.value;
    Ok(variants.into_iter().flat_map(|user| user.entries).filter(|entry| entry.resource == resource).collect())
}

/// Returns the names of the actions on which `entries` have this effect, with `All` spelled out.
fn actions_of<'a>(entries: impl IntoIterator<Item = &'a AclEntry>, effect: Effect) -> BTreeSet<&'static str> {
    use mqcontainer_auth::Action::{All, Create, Delete, Get, List, Pub, Sub, Update};
    let entries = entries.into_iter().filter(|entry| entry.decision == effect.name());
    let listed: BTreeSet<&str> = entries.flat_map(|entry| &entry.actions).map(String::as_str).collect();
    let names = [Pub, Sub, Create, Update, Delete, Get, List].map(|action| action.name());
    names.into_iter().filter(|name| listed.contains(name) || listed.contains(All.name())).collect()
}

/// Warns if another entry, or the user's type, still grants one of the `revoked` actions. Java brokers do not say.
async fn warn_if_still_allowed(
    user: &str,
    resource: &ResourcePattern,
    revoked: BTreeSet<&str>,
    scope: &Scope,
    admin: &AdminClient,
    out: &mut Output,
) {
    // The brokers explain only single resources. A prefix stands for the name that equals it.
    let (ResourcePattern::Literal(kind, name) | ResourcePattern::Prefix(kind, name)) = resource else { return };
    let resource = ResourcePattern::Literal(*kind, name.clone()).to_string();
    for action in revoked {
        let query = ExplainRequest { username: user, resource: &resource, action, source_ip: None };
        let Ok(explanations) = admin.explain_access(&query, scope).await else { return };
        if let Some(allowed) = explanations.value.iter().find(|explanation| explanation.is_allowed) {
            out.note(format_args!(
                "warning: {user} may still {action} {resource} on {}: {}",
                allowed.broker, allowed.reason
            ));
            return;
        }
    }
}

async fn explain(arguments: Explain, admin: &AdminClient, out: &mut Output) -> Result<(), Error> {
    let (resource, source_ip) = (arguments.resource.to_string(), arguments.source_ip.map(|ip| ip.to_string()));
    let query = ExplainRequest {
        username: &arguments.user,
        resource: &resource,
        action: arguments.action.name(),
        source_ip: source_ip.as_deref(),
    };
    let explanations = out.warn_and_take_value(admin.explain_access(&query, &arguments.scope.into()).await?);
    if explanations.iter().any(|explanation| !explanation.is_allowed) {
        out.set_failure_exit_code();
    }
    let mut table = Table::new(&["BROKER", "DECISION", "SOURCE IP", "REASON"]);
    for explanation in &explanations {
        let decision = if explanation.is_allowed { "allowed" } else { "refused" };
        table.row(&[&explanation.broker, &decision, &explanation.source_ip, &explanation.reason]);
    }
    out.show(&explanations, |out| out.table(&table))
}

fn migrate(paths: &[PathBuf], out: &mut Output) -> Result<(), Error> {
    let read = |path: &PathBuf| match SystemDisk.read(path) {
        Ok(bytes) => Ok((path.display().to_string(), yaml_text(&bytes))),
        Err(error) => Err(Error::Failed(format!("cannot read {}: {error}", path.display()))),
    };
    let files = paths.iter().map(read).collect::<Result<Vec<_>, _>>()?;
    let acl = PlainAcl::parse(files).map_err(|error| Error::Failed(error.to_string()))?;
    let (migrated, notes) = acl.migrate();
    let notes: Vec<String> = acl.warnings().iter().cloned().chain(notes.iter().map(ToString::to_string)).collect();
    let with_password = false;
    let convert = |user: &mqcontainer_auth::User| {
        User::new(&user.to_info(with_password), &user.to_acl_info().unwrap_or_default().policies)
    };
    let users: Vec<User> = migrated.users().map(convert).collect();
    out.show(&json!({ "users": users, "not_migrated": notes }), |out| {
        out.table(&user::table(&users))?;
        out.section(&table(&users))?;
        let mut not_migrated = Table::new(&["NOT MIGRATED"]);
        for note in &notes {
            not_migrated.row(&[note]);
        }
        out.section(&not_migrated)
    })?;
    out.note("Nothing was changed. To migrate, start the brokers with migrateAuthFromV1Enabled=true.");
    Ok(())
}

/// Joins `items` with commas, or returns `if_empty` if there are none.
pub(super) fn join_or(items: &[String], if_empty: &str) -> String {
    if items.is_empty() { if_empty.to_owned() } else { items.join(",") }
}

/// Returns a table with one row for each policy entry of `users`.
pub(super) fn table(users: &[User]) -> Table {
    let mut table = Table::new(&["USER", "POLICY", "RESOURCE", "ACTIONS", "DECISION", "SOURCE IPS", "BROKERS"]);
    for user in users {
        let brokers = join_or(&user.brokers, "-");
        for AclEntry { policy, resource, actions, decision, source_ips } in &user.entries {
            let (actions, sources) = (actions.join(","), join_or(source_ips, "any"));
            table.row(&[&user.name, policy, resource, &actions, decision, &sources, &brokers]);
        }
    }
    table
}
