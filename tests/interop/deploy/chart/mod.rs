//! Tests of the Helm chart that need no cluster.
//!
//! ```text
//!   templates   the resources that the chart renders
//!   platform    the values that fit it into an existing cluster, its use as a subchart, and older values
//!   scripts     the scripts of its pods and Jobs
//!
//!   release     renders the chart
//!   pod         runs the rendered files on this machine
//! ```

mod platform;
mod pod;
mod release;
mod scripts;
mod templates;

pub const CHART: &str = "deploy/helm/mqcontainer";
