//! Registrations of a second master under one broker name. The "holder" is the master that is already registered, and
//! the "registrant" is the new one.

use mqcontainer_env::TaskKind;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::namesrv::{RegisterBrokerResponse, SecondMasterResponse};
use mqcontainer_protocol::ids::BrokerId;

use super::{DUPLICATE_CHECKS_MAX, NameServerTask, QueuedRequest, error_response, registration};
use crate::Error;
use crate::duplicate_master::{self, ConflictDecision};
use crate::table::MinBrokerChanged;

/// A conflicting master registration, with the decision reached by querying both masters.
pub(super) struct DuplicateCheckResult {
    pub(super) queued: QueuedRequest,
    holder: String,
    decision: ConflictDecision,
}

impl NameServerTask {
    /// Processes a request. If it is a registration that conflicts with a registered master, starts a duplicate-master
    /// check instead.
    pub(super) fn process_unless_conflicting(&mut self, queued: QueuedRequest) {
        let (table, connection) = (self.core.table(), queued.connection.id());
        let existing_master =
            registration(&queued).and_then(|registration| table.conflicting_master(registration, connection));
        match existing_master.map(str::to_owned) {
            Some(holder) => self.check_duplicate_master(queued, holder),
            None => self.process(queued),
        }
    }

    /// Queries two masters with the same name in a separate task, so that other requests are not delayed.
    fn check_duplicate_master(&mut self, queued: QueuedRequest, holder: String) {
        if self.running_duplicate_checks >= DUPLICATE_CHECKS_MAX {
            return queued.reply.respond(error_response(&Error::Busy { limit: DUPLICATE_CHECKS_MAX }));
        }
        let Some(address) = registration(&queued).map(|registration| registration.address.clone()) else { return };
        self.running_duplicate_checks += 1;
        let (client, check_sender) = (self.client.clone(), self.check_sender.clone());
        let task = async move {
            let decision = duplicate_master::resolve(&client, &address, &holder).await;
            // An error means that the NameServer has stopped; dropping the request responds with an error.
            let _send_result = check_sender.send(DuplicateCheckResult { queued, holder, decision }).await;
        };
        drop(self.env.tasks.spawn(TaskKind::NameServer, &"namesrv".into(), task));
    }

    /// Accepts or rejects a conflicting registration, now that both masters have been queried.
    pub(super) fn finish_duplicate_check(
        &mut self,
        DuplicateCheckResult { queued, holder, decision }: DuplicateCheckResult,
    ) {
        self.running_duplicate_checks -= 1;
        let Some(registrant) = registration(&queued) else { return };
        match self.core.table().conflicting_master(registrant, queued.connection.id()).map(str::to_owned) {
            None => return self.process(queued),
            // A third master has registered meanwhile, so check again.
            Some(other) if other != holder => return self.process_unless_conflicting(queued),
            Some(_) => {}
        }
        let (name, address) = (registrant.name.clone(), registrant.address.clone());
        match decision {
            ConflictDecision::HolderGone => {
                let what = "the master of this name has moved, or another one has taken over";
                tracing::info!(name, address, before = holder, "{what}");
            }
            ConflictDecision::RegistrantWins(reason) => {
                tracing::warn!(
                    name,
                    address,
                    second = holder,
                    "two live masters have the same broker name; routing to the one that {reason}"
                );
                // The notification makes the displaced master register again. That registration is refused with the
                // reason why the master was displaced.
                self.notifier.push(MinBrokerChanged {
                    to: vec![holder],
                    name,
                    min_id: BrokerId::MASTER,
                    min_address: address,
                    offline_address: None,
                    ha_address: None,
                });
            }
            ConflictDecision::HolderWins { reason, registrant_log_is_shorter } => {
                let error = Error::SecondMaster {
                    name,
                    holder: holder.clone(),
                    address,
                    reason,
                    has_less: registrant_log_is_shorter,
                };
                let mut response = reject_registration(&error);
                RegisterBrokerResponse { ha_server_address: None, master_address: Some(&holder) }
                    .encode(&mut response.ext);
                SecondMasterResponse { has_less: Some(registrant_log_is_shorter) }.encode(&mut response.ext);
                return queued.reply.respond(response);
            }
            ConflictDecision::Undecided => {
                return queued.reply.respond(reject_registration(&Error::Undecided { name, holder, address }));
            }
        }
        self.process(queued);
    }
}

/// Logs a refused registration and builds its error response.
fn reject_registration(error: &Error) -> Command {
    tracing::warn!(%error, "registration refused");
    error_response(error)
}
