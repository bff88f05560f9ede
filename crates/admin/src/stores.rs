//! Requests about the store of one replica: verifying it, clearing its findings, and ending its waits.

use mqcontainer_protocol::body::findings::StoreFindings;
use mqcontainer_protocol::body::verify::{VerifyProgress, VerifyRequest};
use mqcontainer_protocol::body::waits::{Awaited, GiveUpRequest};
use mqcontainer_protocol::codes::{own, response};

use super::client::command;
use super::error::none_if_rejected_with;
use super::{AdminClient, Broker, Error};

impl AdminClient {
    /// Starts, queries or stops the verification of a replica's commit log.
    #[doc(hidden)]
    pub async fn verify_store(&self, replica: &Broker, request: &VerifyRequest) -> Result<VerifyProgress, Error> {
        let mut verify = command(own::VERIFY_STORE, |_| ());
        verify.body = serde_json::to_vec(request).map_err(Error::invalid)?.into();
        none_if_rejected_with(response::REQUEST_CODE_NOT_SUPPORTED, self.call_json(replica, verify).await)?
            .ok_or_else(|| Error::invalid("it is a Java broker"))
    }

    /// Makes a replica stop waiting, and returns for whom it has waited. Java brokers and older releases do not wait.
    #[doc(hidden)]
    pub async fn give_up(&self, replica: &Broker, request: &GiveUpRequest) -> Result<Awaited, Error> {
        let mut give_up = command(own::GIVE_UP, |_| ());
        give_up.body = serde_json::to_vec(request).map_err(Error::invalid)?.into();
        let given_up = self.call_json(replica, give_up).await;
        Ok(none_if_rejected_with(response::REQUEST_CODE_NOT_SUPPORTED, given_up)?.unwrap_or_default())
    }

    /// Clears a replica's findings, and returns them. Java brokers have none.
    #[doc(hidden)]
    pub async fn clear_findings(&self, replica: &Broker) -> Result<StoreFindings, Error> {
        let cleared = self.call_json(replica, command(own::CLEAR_FINDINGS, |_| ())).await;
        Ok(none_if_rejected_with(response::REQUEST_CODE_NOT_SUPPORTED, cleared)?.unwrap_or_default())
    }
}
