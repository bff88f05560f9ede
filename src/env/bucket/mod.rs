//! Objects in a bucket of an S3-compatible service.

mod options;

pub use options::{AccessKey, BucketCredentials, BucketOptions, InstanceCredentials};
