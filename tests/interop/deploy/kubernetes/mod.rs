//! Tests of the Helm chart on a real Kubernetes cluster, whose namespace enforces the Pod Security level "restricted".
//! A cluster is slow to start, so each test has several steps.

mod availability;
mod changes;
mod cluster;
mod growth;
mod load;
mod operations;
mod readiness;
