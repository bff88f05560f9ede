//! `grpc.reflection`: tools such as `grpcurl` get the interfaces from the Proxy itself.

use bytes::Bytes;

use super::frames::fields;
use super::methods::{HEALTH, MESSAGING, REFLECTION};
use super::{Call, GrpcFailure};
use crate::proxy::api::reflection::server_reflection_request::MessageRequest as Question;
use crate::proxy::api::reflection::server_reflection_response::MessageResponse as Answer;
use crate::proxy::api::reflection::{
    ErrorResponse, ExtensionNumberResponse, FileDescriptorResponse, ListServiceResponse, ServerReflectionRequest,
    ServerReflectionResponse, ServiceResponse,
};
use crate::proxy::api::{Code, DESCRIPTORS};

// Numbers of fields in google/protobuf/descriptor.proto.
const FILE: u32 = 1;
const NAME: u32 = 1;
const PACKAGE: u32 = 2;
const IMPORT: u32 = 3;
/// Messages, enums and services.
const DEFINITIONS: [u32; 3] = [4, 5, 6];

/// gRPC's status.
const NOT_FOUND: i32 = 5;

pub(super) async fn serve(call: &mut Call) -> Result<Code, GrpcFailure> {
    call.responses.open()?;
    while let Some(request) = call.requests.next::<ServerReflectionRequest>().await? {
        let unknown =
            || Answer::ErrorResponse(ErrorResponse { error_code: NOT_FOUND, error_message: "not found".to_owned() });
        let response = ServerReflectionResponse {
            valid_host: request.host.clone(),
            message_response: Some(request.message_request.as_ref().and_then(response_for).unwrap_or_else(unknown)),
            original_request: Some(request),
        };
        call.responses.send(&response).await?;
    }
    Ok(Code::Ok)
}

fn response_for(request: &Question) -> Option<Answer> {
    match request {
        Question::ListServices(_) => {
            let service = [MESSAGING, HEALTH, REFLECTION].map(|name| ServiceResponse { name: name.to_owned() }).into();
            Some(Answer::ListServicesResponse(ListServiceResponse { service }))
        }
        Question::FileByFilename(name) => file_named(name.as_bytes()).map(with_imports),
        Question::FileContainingSymbol(symbol) => file_defining(symbol).map(with_imports),
        Question::FileContainingExtension(_) => None,
        Question::AllExtensionNumbersOfType(name) => {
            let no_extensions = ExtensionNumberResponse { base_type_name: name.clone(), extension_number: Vec::new() };
            file_defining(name).map(|_| Answer::AllExtensionNumbersResponse(no_extensions))
        }
    }
}

fn file_named(name: &[u8]) -> Option<&'static [u8]> {
    fields(DESCRIPTORS, FILE).find(|file| fields(file, NAME).next() == Some(name))
}

/// The file that defines the symbol, or what it is a part of.
fn file_defining(symbol: &str) -> Option<&'static [u8]> {
    fields(DESCRIPTORS, FILE).find(|file| {
        let relative_name =
            fields(file, PACKAGE).find_map(|package| symbol.as_bytes().strip_prefix(package)?.strip_prefix(b"."));
        let outermost = relative_name.and_then(|relative_name| relative_name.split(|byte| *byte == b'.').next());
        let definitions = DEFINITIONS.into_iter().flat_map(|kind| fields(file, kind));
        definitions.flat_map(|definition| fields(definition, NAME)).any(|name| Some(name) == outermost)
    })
}

/// Each of our files imports directly all that it depends on.
fn with_imports(file: &'static [u8]) -> Answer {
    let files = std::iter::once(file).chain(fields(file, IMPORT).filter_map(file_named));
    Answer::FileDescriptorResponse(FileDescriptorResponse {
        file_descriptor_proto: files.map(Bytes::from_static).collect(),
    })
}
