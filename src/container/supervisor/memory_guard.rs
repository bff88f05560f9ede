//! Keeps topics and groups from growing beyond the process's memory limit.
//!
//! Buffers have budgets that follow the cgroup's memory limit. The tables of topics and groups have none, and those of
//! several brokers together can exceed any limit. The container therefore measures its memory before it lets an admin
//! request create more.

use crate::env::anonymous_memory_bytes;
use crate::protocol::codes::response;
use crate::protocol::command::Command;
use crate::protocol::requests::{Permission, Port};

/// The most memory that is kept free for buffers. The default budgets add up to less than this.
const BUFFER_RESERVE_MAX: u64 = 2 << 30;

/// Returns the rejection for a request with this `code` if it creates topics or groups and too little of the cgroup's
/// memory `limit` is free.
pub(super) fn refusal(code: i32, limit: Option<u64>) -> Option<Command> {
    let limit = limit?;
    Port::Broker.policy(code).filter(|policy| policy.permission == Permission::Create)?;
    let (used, used_max) = (anonymous_memory_bytes()?, limit - BUFFER_RESERVE_MAX.min(limit / 2));
    (used > used_max).then(|| {
        let [used, used_max, limit] = [used, used_max, limit].map(|bytes| bytes >> 20);
        let remark = format!(
            "the process uses {used} MiB of its cgroup's memory limit of {limit} MiB, and creates or updates no topics \
             or groups above {used_max} MiB; raise the memory limit, or delete unused topics and restart"
        );
        Command { code: response::SYSTEM_ERROR, remark: Some(remark), ..Command::default() }
    })
}
