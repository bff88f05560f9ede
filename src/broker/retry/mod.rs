//! Retry topics and dead letters (Java: `AbstractSendMessageProcessor.consumerSendMsgBack`).

pub mod handler;
#[cfg(test)]
mod tests;
