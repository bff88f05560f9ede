//! The plan and the progress of `mqcontainer reload`, in the responses to PLAN_RELOAD, START_RELOAD and GET_RELOAD. The
//! command prints the same JSON, so the names are in snake_case.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A reload that is planned, running or finished.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reload {
    /// The file that the container has read.
    pub file: String,
    /// The checksum of its settings, if it is a cluster file. It does not cover secrets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file_digest: Option<String>,
    /// Identifies the steps, so that a confirmation applies to no others.
    pub plan_id: String,
    /// Counts the reloads that the container has started. It is 0 for a plan.
    pub number: i64,
    /// Whether the reload has ended, successfully or not.
    pub is_finished: bool,
    /// The steps in the order in which they run.
    pub steps: Vec<Step>,
    /// The changes that need a new process.
    pub pending: Vec<String>,
    /// The risks of the pending changes, which a restart would apply.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pending_risks: Vec<String>,
    /// Whether the program file has been replaced since the start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_new_program: bool,
    /// The warnings about the file.
    pub warnings: Vec<String>,
}

/// What a reload does to one broker, or to one other part of the container.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Step {
    /// What happens to `target`.
    pub action: Action,
    /// A broker's name in the log, or a table such as `[proxy]`.
    pub target: String,
    /// The target's keys that get another value.
    pub changes: Vec<Change>,
    /// The reasons why the step needs a confirmation.
    pub risks: Vec<String>,
    /// How far the step has come.
    pub state: State,
    /// What the step waits for, why it has failed, or what it has left to the operator.
    pub note: Option<String>,
}

/// What a [`Step`] does to its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Applies live keys.
    Update,
    /// Stops a target that is no longer configured.
    Remove,
    /// Starts a newly configured target.
    Add,
    /// Stops the target and starts it with the new configuration.
    Restart,
}

/// The progress of a [`Step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The step has not begun. In a finished reload, an earlier step has failed.
    Planned,
    /// The step has begun and has no result yet.
    Running,
    /// The step has succeeded.
    Done,
    /// The step has ended with the error in [`Step::note`].
    Failed,
}

/// One changed key. A secret appears as `<hidden>`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Change {
    /// The name of the configuration key.
    pub key: String,
    /// The old value, which is empty if the key was unset.
    pub from: String,
    /// The new value, which is empty if the key becomes unset.
    pub to: String,
}

impl Action {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Action::Update => "update",
            Action::Remove => "remove",
            Action::Add => "add",
            Action::Restart => "restart",
        }
    }
}

impl Step {
    /// Returns the action and its target, such as `restart DefaultCluster/broker-a/0`.
    pub fn title(&self) -> String {
        format!("{} {}", self.action.as_str(), self.target)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.title())?;
        for (index, Change { key, from, to }) in self.changes.iter().enumerate() {
            let [from, to] = [from, to].map(|value| if value.is_empty() { "unset" } else { value.as_str() });
            write!(f, "{} {key} {from} -> {to}", if index == 0 { ":" } else { "," })?;
        }
        self.risks.iter().try_for_each(|risk| write!(f, " [risk: {risk}]"))
    }
}
