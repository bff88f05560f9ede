//! `mqcontainer acl`: edits the policies of users, explains decisions, and previews a migration from ACL 1.0.
//!
//! A policy entry allows or denies a user some actions on one resource. A command's `scope` selects the brokers to
//! which it applies.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use mqcontainer_admin::{AclEntry, AdminClient, User};
use mqcontainer_auth::{AddressList, Effect, PlainAcl, PolicyType, Resource, ResourcePattern};
use mqcontainer_config::decode_yaml_text;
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
    /// The policy of the entry: Custom or Default
    #[arg(long, default_value = "Custom")]
    policy: PolicyType,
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
        Action::Delete(Delete { user, resource, policy, yes, scope, .. }) => {
            let resource = resource.map(|resource| resource.to_string());
            let description = match &resource {
                Some(resource) => format!("the entry of {user} for {resource}"),
                None => format!("all entries of {user}"),
            };
            out.confirm(yes, format_args!("delete {description}"))?;
            let selection = resource.as_deref().map(|resource| (policy.name(), resource));
            print_applied(&description, admin.delete_acl_entries(&user, selection, &scope.into()).await?, out)
        }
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
    let applied = admin.put_acl_entry(&user, entry, replaces_existing, &scope.into()).await?;
    print_applied(&format!("the entry of {user} for {resource}"), applied, out)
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
        Ok(bytes) => Ok((path.display().to_string(), decode_yaml_text(&bytes).into_owned())),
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
