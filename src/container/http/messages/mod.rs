//! The paths below `/api/messages`, from which the status page reads messages.
//!
//! ```text
//! request --> policy --> query, through a client that acts for the viewer --> audit log --> response
//! ```
//!
//! Invariants:
//!
//! - The container's credentials are never used, and requests share neither results nor connections.
//! - No offset is committed, and no group other than `TOOLS_CONSUMER` pulls.
//! - A body leaves only as a JSON string, and only after the read has been audited.

mod policy;
mod query;

use std::sync::Arc;
use std::time::Duration;

use mqcontainer_admin::{Error, Viewer};
use mqcontainer_auth::audit::{AuditRecord, AuditVerdict};
use mqcontainer_auth::{Credentials, parse_basic_header};
use mqcontainer_config::Config;
use mqcontainer_config::advice::Advice;
use mqcontainer_env::ComputePool;
use mqcontainer_observe::http::{HttpRequest, HttpResponse};
use mqcontainer_ports::access::AuditLog;
use mqcontainer_protocol::topic_name;
use serde_json::json;
use tokio::sync::Semaphore;

use self::policy::Refusal;
use self::query::Query;
use super::access;
use super::cluster_state::ClusterState;
use super::scrape::Scraper;

/// The path that only applies the policy, so that the page can explain a refusal before the first search.
const ACCESS_PATH: &str = "/api/messages/access";

/// Maximum number of reads that run at once. Each has a thread, so that decompression delays no broker.
const RUNNING_READS_MAX: usize = 2;

/// Maximum number of running and waiting reads. It leaves HTTP connections for probes and scrapes.
const READS_MAX: usize = 8;

/// The time limit of a read. The page waits a little longer.
const READ_TIMEOUT: Duration = Duration::from_secs(25);

/// Maximum size of a response. Only a trace can reach it.
const RESPONSE_BYTES_MAX: usize = 2 << 20;

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The viewer has no access to the topic.
    #[error("{0}")]
    Denied(String),
    #[error(transparent)]
    Failed(#[from] Error),
}

impl Failure {
    fn status(&self) -> u16 {
        match self {
            // 401 would make the browser ask for the password of the port.
            Failure::Refused(_) | Failure::Denied(_) => 403,
            Failure::Failed(Error::NotFound { .. }) => 404,
            Failure::Failed(error) if error.is_retryable() => 503,
            Failure::Failed(_) => 400,
        }
    }

    fn needs_other_credentials(&self) -> bool {
        matches!(self, Failure::Denied(_) | Failure::Refused(Refusal::NoCredentials | Refusal::ContainerCredentials))
    }
}

pub(super) struct Messages {
    config: Arc<Config>,
    cluster: Arc<ClusterState>,
    audit: AuditLog,
    reads: Semaphore,
    threads: ComputePool,
}

impl Messages {
    pub fn new(scraper: &Scraper) -> Messages {
        Messages {
            config: Arc::clone(&scraper.config),
            cluster: Arc::clone(&scraper.cluster),
            audit: scraper.access.audit().clone(),
            reads: Semaphore::new(READS_MAX),
            threads: ComputePool::new(RUNNING_READS_MAX),
        }
    }

    pub async fn respond(&self, request: HttpRequest<'_>) -> HttpResponse {
        let result = match policy::admit(&self.config, self.cluster.has_access_control(), &request) {
            Err(Refusal::Disabled) => Err(Failure::Refused(Refusal::Disabled)),
            admission if request.path == ACCESS_PATH => admission.map(|_| "{}".to_owned()).map_err(Failure::Refused),
            admission => self.read_and_audit(request, admission).await,
        };
        let status = result.as_ref().map_or_else(Failure::status, |_| 200);
        let body = result.unwrap_or_else(|failure| {
            let offers_sign_in = failure.needs_other_credentials() && policy::is_confidential(&request);
            json!({ "error": failure.to_string(), "sign_in": offers_sign_in }).to_string()
        });
        HttpResponse { status, content_type: HttpResponse::JSON, body: (body + "\n").into() }
    }

    async fn read_and_audit(
        &self,
        request: HttpRequest<'_>,
        admission: Result<Option<Credentials>, Refusal>,
    ) -> Result<String, Failure> {
        let query = Query::parse(request.path, request.query)?;
        let resources = query.resources();
        let viewer = Viewer::new(request.source);
        let result = match admission {
            Ok(credentials) => self.read(query, &viewer, credentials).await,
            Err(refusal) => Err(Failure::Refused(refusal)),
        };
        // An unverified name is left out, because it may be a password that was typed into the wrong field.
        let broker_user = parse_basic_header(request.broker_authorization).filter(|_| viewer.is_authenticated());
        let port_user = parse_basic_header(request.authorization)
            .filter(|_| access::needs_password(&self.config.security, request.source));
        let user = broker_user.or(port_user).map(|credentials| credentials.access_key);
        let reason = match &result {
            Err(Failure::Refused(refusal)) => Some(refusal.to_string()),
            // A broker's remark may quote that name.
            Err(Failure::Denied(_)) => Some("the credentials were not confirmed, or give no access".to_owned()),
            _ => None,
        };
        let verdict = if reason.is_some() { AuditVerdict::Refused } else { AuditVerdict::Allowed };
        self.audit.record(AuditRecord {
            authenticated: user.is_some(),
            user,
            request: Some(request.path.to_owned()),
            resources,
            reason,
            ..AuditRecord::new("http", request.source, verdict)
        });
        result
    }

    async fn read(
        &self,
        query: Query,
        viewer: &Arc<Viewer>,
        credentials: Option<Credentials>,
    ) -> Result<String, Failure> {
        // These hold messages of other topics, and a broker checks the rights on those only for the container's address.
        if credentials.is_some() && (topic_name::is_retry(&query.topic) || topic_name::is_system(&query.topic)) {
            let reason =
                format!("with access control, only {} shows retry and system topics", Advice::read(&query.topic));
            return Err(Failure::Denied(reason));
        }
        let unavailable = |reason: &str| Error::Unavailable(reason.to_owned());
        let _permit = self.reads.try_acquire().map_err(|_| unavailable("too many reads are in progress; try again"))?;
        let admin = self.cluster.admin_for(viewer).map_err(|error| Error::Unavailable(error.to_string()))?;
        let read = self.threads.run_future(move || query.run(admin.with_credentials(credentials)));
        let result = tokio::time::timeout(READ_TIMEOUT, read).await;
        match result.map_err(|_| unavailable("the read took too long; try again, or use the shell commands"))? {
            Ok(body) if body.len() > RESPONSE_BYTES_MAX => {
                Err(Error::Invalid("the result is too large; use the shell commands".to_owned()).into())
            }
            Ok(body) => Ok(body),
            Err(error) if viewer.was_refused() || error.is_denial() => Err(Failure::Denied(error.to_string())),
            Err(error) => Err(error.into()),
        }
    }
}
