//! The NameServers' key-value table, which holds for example the queue order of ordered topics.

use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::headers::namesrv::{KvRequest, KvResponse, PutKvRequest};

use super::client::{command, concurrently, malformed_response_error, namesrv_error};
use super::error::split_off_errors;
use super::{AdminClient, Error, Partial};

impl AdminClient {
    /// Returns the value of a key on the first NameServer that has it.
    ///
    /// # Errors
    /// No NameServer responds.
    pub async fn kv_config(&self, namespace: &str, key: &str) -> Result<Option<String>, Error> {
        let query = command(request::GET_KV_CONFIG, |ext| KvRequest { namespace, key }.encode(ext));
        let Some(found) = self.query_namesrvs::<Command>(&query).await? else { return Ok(None) };
        let header =
            KvResponse::decode(&found.ext).map_err(|error| malformed_response_error(&"a NameServer", error))?;
        Ok(header.value.map(str::to_owned))
    }

    /// Sets a key on all NameServers. If only some of them fail, the result lists their errors.
    ///
    /// # Errors
    /// No NameServer has stored the value.
    pub async fn put_kv_config(&self, namespace: &str, key: &str, value: &str) -> Result<Partial<()>, Error> {
        let update = command(request::PUT_KV_CONFIG, |ext| PutKvRequest { namespace, key, value }.encode(ext));
        let calls = self.namesrvs().iter().map(|address| self.call_namesrv(address, update.clone()));
        let mut errors = Vec::new();
        if split_off_errors(concurrently(calls.collect()).await, &mut errors).is_empty() {
            return Err(namesrv_error(errors));
        }
        Ok(Partial { value: (), errors })
    }
}
