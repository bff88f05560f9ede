//! Access control and TLS.

mod access_check;
mod acl_v1;
mod arbitrary_offsets;
mod audit;
mod certificates;
mod client_certificates;
mod closed_cluster;
mod every_request;
mod explain;
mod http;
mod known_vulnerabilities;
mod links;
mod own_credentials;
mod proxy_cluster;
mod proxy_grpc;
mod proxy_headers;
mod proxy_remoting;
mod quotas;
mod replicated_users;
mod revocation;
mod rolling_closure;
mod secure_command;
mod setup;
mod stored_messages;
mod stored_users;
mod tls;
pub mod user_admin;
