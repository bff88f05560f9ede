//! What a check has found. `status`, `doctor`, `top` and the status page all report findings, each in its own format.

use std::fmt;

use crate::Broker;

/// A condition that an operator should know about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// How severe the condition is.
    pub kind: FindingKind,
    /// The part of the cluster that is affected.
    pub subject: Subject,
    /// A sentence for people. No code may interpret it.
    pub description: String,
    /// What the operator should do, in whole sentences, unless the description says it. `Display` appends it.
    pub next_step: Option<String>,
    /// The host of the failed servers that explain the finding, if they are all on one.
    pub failed_host: Option<String>,
    /// Whether the finding only suggests an improvement. `doctor` leaves it out, because it fails on every warning.
    pub is_suggestion: bool,
    /// Whether the finding says no more than that servers are down, so that the report of a dead host can replace it.
    pub is_outage: bool,
    /// Whether the finding warns of a disk that is filling up, for which `doctor` has a separate check.
    pub is_disk_warning: bool,
}

/// The kinds of findings, from the least to the most severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingKind {
    /// A check could not be made, for example because the user lacks a right.
    NotChecked,
    /// The subject deserves attention, but is healthy.
    Warning,
    /// The subject is not healthy.
    Problem,
}

/// What a finding is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The cluster as a whole, or a part of it that the status page has no view for.
    Cluster,
    /// The master and slaves with this name.
    BrokerName(String),
    /// The broker of this container that has this display name.
    LocalBroker(String),
    /// The Controller of this container.
    LocalController,
    /// The NameServer with this address.
    NameServer(String),
    /// The consumer group with this name.
    Group(String),
    /// All servers on this host.
    Machine(String),
}

impl From<&Broker> for Subject {
    fn from(broker: &Broker) -> Subject {
        Subject::BrokerName(broker.name.clone())
    }
}

impl Finding {
    /// Creates a finding without a next step or a failed host, which is neither a suggestion nor an outage.
    pub fn new(kind: FindingKind, subject: impl Into<Subject>, description: impl Into<String>) -> Finding {
        Finding {
            kind,
            subject: subject.into(),
            description: description.into(),
            next_step: None,
            failed_host: None,
            is_suggestion: false,
            is_outage: false,
            is_disk_warning: false,
        }
    }

    /// Adds what the operator should do.
    #[must_use]
    pub fn with_next_step(self, next_step: impl Into<String>) -> Finding {
        Finding { next_step: Some(next_step.into()), ..self }
    }

    /// Creates a finding that says that the subject is not healthy.
    pub fn problem(subject: impl Into<Subject>, description: impl Into<String>) -> Finding {
        Finding::new(FindingKind::Problem, subject, description)
    }

    pub(crate) fn outage(subject: impl Into<Subject>, description: impl Into<String>) -> Finding {
        Finding { is_outage: true, ..Finding::problem(subject, description) }
    }

    /// Creates a finding for a subject that is healthy but deserves attention.
    pub fn warning(subject: impl Into<Subject>, description: impl Into<String>) -> Finding {
        Finding::new(FindingKind::Warning, subject, description)
    }

    pub(crate) fn suggestion(subject: impl Into<Subject>, description: impl Into<String>) -> Finding {
        Finding { is_suggestion: true, ..Finding::warning(subject, description) }
    }

    /// Creates a finding for a check that could not be made, for example because the user lacks a right.
    pub fn not_checked(subject: impl Into<Subject>, description: impl Into<String>) -> Finding {
        Finding::new(FindingKind::NotChecked, subject, description)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)?;
        self.next_step.iter().try_for_each(|next_step| write!(f, ". {next_step}"))
    }
}
