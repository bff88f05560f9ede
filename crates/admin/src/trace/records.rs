//! Reads what clients and Proxies have written about a message to the trace topic.

use mqcontainer_protocol::trace_record::{self, InvalidRecord, TraceRecord};

use crate::client::concurrently;
use crate::error::split_off_errors;
use crate::{AdminClient, Error, Partial, Scope};

impl AdminClient {
    /// Returns the records about the message `id`, oldest first. Fails if the trace topic does not exist.
    #[doc(hidden)]
    pub async fn trace_records(&self, trace_topic: &str, id: &str) -> Result<Partial<Vec<TraceRecord>>, Error> {
        let Partial { value: brokers, mut errors } = self.brokers_to_query_for(trace_topic, &Scope::default()).await?;
        // The traced ids are the keys of a trace message.
        let is_id = false;
        let queries = brokers.iter().map(|broker| self.query_index(broker, trace_topic, id, is_id, None));
        let results = split_off_errors(concurrently(queries.collect()).await, &mut errors);
        if results.iter().any(|found| found.may_be_truncated) {
            errors.push(Error::Invalid(format!("{trace_topic} may have further records of message {id}")));
        }
        let mut messages: Vec<_> = results.into_iter().flat_map(|found| found.messages).collect();
        messages.sort_by(|a, b| a.offset_id.cmp(&b.offset_id));
        messages.dedup_by(|a, b| a.offset_id == b.offset_id);
        let mut records = Vec::new();
        for message in messages {
            let Ok(body) = message.body().map_err(|error| errors.push(error)) else { continue };
            for record in trace_record::parse_all(&String::from_utf8_lossy(&body)) {
                match record {
                    Ok(record) if record.id == id => records.push(record),
                    Err(InvalidRecord(text)) if text.contains(id) => errors.push(Error::Malformed {
                        what: format!("a record in message {} of {trace_topic}", message.id),
                        reason: "its type or its fields are unknown".to_owned(),
                    }),
                    _ => {}
                }
            }
        }
        errors.dedup();
        records.sort_by_key(|record| record.time.unwrap_or(i64::MAX));
        Ok(Partial { value: records, errors })
    }
}
