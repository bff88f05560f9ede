//! The providers of the keys that sign requests.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider};
use object_store::{CredentialProvider, StaticCredentialProvider};
use parking_lot::Mutex;

use super::failure::Failure;
use super::options::{AccessKey, BucketCredentials, InstanceCredentials};
use super::setup_error;
use crate::{Disk, SystemDisk};

/// Creates the provider for `credentials`. `builder` supplies the region and HTTP settings for temporary keys.
pub(super) fn provider(
    credentials: &BucketCredentials,
    builder: &AmazonS3Builder,
) -> io::Result<AwsCredentialProvider> {
    Ok(match credentials {
        BucketCredentials::Key(key) => Arc::new(StaticCredentialProvider::new(key.to_credential())),
        BucketCredentials::File(path) => {
            let state = KeyFileState { key: read_key(path)?, is_unusable: false };
            Arc::new(KeyFile { path: path.clone(), state: Mutex::new(state) })
        }
        BucketCredentials::Instance(variables) => Arc::new(TemporaryKeys::new(variables, builder.clone())?),
    })
}

impl AccessKey {
    fn to_credential(&self) -> AwsCredential {
        AwsCredential { key_id: self.id.clone(), secret_key: self.secret.clone(), token: self.session_token.clone() }
    }
}

fn read_key(path: &Path) -> io::Result<AccessKey> {
    let content = SystemDisk.read(path).map_err(|error| error.to_string());
    let key = content.and_then(|content| AccessKey::parse(&content));
    key.map_err(|reason| io::Error::other(format!("cannot use credentials_file {}: {reason}", path.display())))
}

/// Reads the file for each request, which costs little compared with the request, so a rotation takes effect at once.
#[derive(Debug)]
struct KeyFile {
    path: PathBuf,
    state: Mutex<KeyFileState>,
}

#[derive(Debug)]
struct KeyFileState {
    /// The last valid content.
    key: AccessKey,
    is_unusable: bool,
}

#[async_trait]
impl CredentialProvider for KeyFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let current = read_key(&self.path);
        let mut state = self.state.lock();
        let was_unusable = std::mem::replace(&mut state.is_unusable, current.is_err());
        match current {
            Ok(key) => state.key = key,
            Err(_) if was_unusable => {}
            Err(error) => tracing::warn!("{error}; the archive uses the previous key until you correct the file"),
        }
        Ok(Arc::new(state.key.to_credential()))
    }
}

/// object_store's provider for web identity, container credentials or instance metadata.
#[derive(Debug)]
struct TemporaryKeys(AwsCredentialProvider);

impl TemporaryKeys {
    fn new(variables: &InstanceCredentials, mut builder: AmazonS3Builder) -> io::Result<TemporaryKeys> {
        for (key, value) in [
            (AmazonS3ConfigKey::WebIdentityTokenFile, &variables.web_identity_token_file),
            (AmazonS3ConfigKey::RoleArn, &variables.role_arn),
            (AmazonS3ConfigKey::RoleSessionName, &variables.role_session_name),
            (AmazonS3ConfigKey::StsEndpoint, &variables.sts_endpoint),
            (AmazonS3ConfigKey::ContainerCredentialsRelativeUri, &variables.container_relative_uri),
            (AmazonS3ConfigKey::ContainerCredentialsFullUri, &variables.container_full_uri),
            (AmazonS3ConfigKey::ContainerAuthorizationTokenFile, &variables.container_token_file),
            (AmazonS3ConfigKey::MetadataEndpoint, &variables.metadata_endpoint),
        ] {
            if let Some(value) = value {
                builder = builder.with_config(key, value);
            }
        }
        // object_store offers these providers only as part of a client.
        let client = builder.build().map_err(|error| setup_error(&error))?;
        Ok(TemporaryKeys(Arc::clone(client.credentials())))
    }
}

#[async_trait]
impl CredentialProvider for TemporaryKeys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        // The provider's failures must not be mistaken for responses of the bucket.
        self.0.get_credential().await.map_err(|error| object_store::Error::Generic {
            store: "S3",
            source: Box::new(Failure::NoTemporaryKey(Failure::of(&error).to_string())),
        })
    }
}
