//! The `grpc.reflection` service, from which tools such as `grpcurl` fetch the Proxy's protobuf definitions.

use bytes::Bytes;

use super::frames::length_delimited_fields;
use super::methods::{HEALTH, MESSAGING, REFLECTION};
use super::{Call, GrpcFailure};
use crate::api::reflection::server_reflection_request::MessageRequest;
use crate::api::reflection::server_reflection_response::MessageResponse;
use crate::api::reflection::{
    ErrorResponse, ExtensionNumberResponse, FileDescriptorResponse, ListServiceResponse, ServerReflectionRequest,
    ServerReflectionResponse, ServiceResponse,
};
use crate::api::{Code, DESCRIPTORS};

// Field numbers from google/protobuf/descriptor.proto. `DESCRIPTORS` is an encoded `FileDescriptorSet`.
/// `FileDescriptorSet.file`.
const FILE_FIELD: u32 = 1;
/// The `name` of a file, message, enum or service descriptor.
const NAME_FIELD: u32 = 1;
/// `FileDescriptorProto.package`.
const PACKAGE_FIELD: u32 = 2;
/// `FileDescriptorProto.dependency`: the names of the imported files.
const IMPORT_FIELD: u32 = 3;
/// The fields of a file descriptor that list its messages, enums and services.
const DEFINITION_FIELDS: [u32; 3] = [4, 5, 6];

/// The gRPC status code NOT_FOUND.
const NOT_FOUND: i32 = 5;

/// Serves the `ServerReflectionInfo` stream, with one response for each request.
pub(super) async fn serve(call: &mut Call) -> Result<Code, GrpcFailure> {
    call.responses.open()?;
    while let Some(request) = call.requests.next::<ServerReflectionRequest>().await? {
        let not_found_response = || {
            MessageResponse::ErrorResponse(ErrorResponse {
                error_code: NOT_FOUND,
                error_message: "not found".to_owned(),
            })
        };
        let response = ServerReflectionResponse {
            valid_host: request.host.clone(),
            message_response: Some(
                request.message_request.as_ref().and_then(response_for).unwrap_or_else(not_found_response),
            ),
            original_request: Some(request),
        };
        call.responses.send(&response).await?;
    }
    Ok(Code::Ok)
}

fn response_for(request: &MessageRequest) -> Option<MessageResponse> {
    match request {
        MessageRequest::ListServices(_) => {
            let service = [MESSAGING, HEALTH, REFLECTION].map(|name| ServiceResponse { name: name.to_owned() }).into();
            Some(MessageResponse::ListServicesResponse(ListServiceResponse { service }))
        }
        MessageRequest::FileByFilename(name) => file_named(name.as_bytes()).map(response_with_imports),
        MessageRequest::FileContainingSymbol(symbol) => file_defining(symbol).map(response_with_imports),
        MessageRequest::FileContainingExtension(_) => None,
        MessageRequest::AllExtensionNumbersOfType(name) => {
            let no_extensions = ExtensionNumberResponse { base_type_name: name.clone(), extension_number: Vec::new() };
            file_defining(name).map(|_| MessageResponse::AllExtensionNumbersResponse(no_extensions))
        }
    }
}

/// Returns the encoded descriptor of the `.proto` file with this name.
fn file_named(name: &[u8]) -> Option<&'static [u8]> {
    length_delimited_fields(DESCRIPTORS, FILE_FIELD)
        .find(|file| length_delimited_fields(file, NAME_FIELD).next() == Some(name))
}

/// Returns the descriptor of the file that defines `symbol`. Only the symbol's package and top-level name (a message,
/// enum or service) are compared, and any nested name is ignored.
fn file_defining(symbol: &str) -> Option<&'static [u8]> {
    length_delimited_fields(DESCRIPTORS, FILE_FIELD).find(|file| {
        let relative_name = length_delimited_fields(file, PACKAGE_FIELD)
            .find_map(|package| symbol.as_bytes().strip_prefix(package)?.strip_prefix(b"."));
        let top_level_name = relative_name.and_then(|relative_name| relative_name.split(|byte| *byte == b'.').next());
        let definitions = DEFINITION_FIELDS.into_iter().flat_map(|kind| length_delimited_fields(file, kind));
        definitions
            .flat_map(|definition| length_delimited_fields(definition, NAME_FIELD))
            .any(|name| Some(name) == top_level_name)
    })
}

/// Builds a response with `file` and its direct imports. That is sufficient because each of the Proxy's files also
/// imports its transitive dependencies directly.
fn response_with_imports(file: &'static [u8]) -> MessageResponse {
    let files = std::iter::once(file).chain(length_delimited_fields(file, IMPORT_FIELD).filter_map(file_named));
    MessageResponse::FileDescriptorResponse(FileDescriptorResponse {
        file_descriptor_proto: files.map(Bytes::from_static).collect(),
    })
}
