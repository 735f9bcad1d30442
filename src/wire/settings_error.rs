//! Why the settings of a function, a call or a user cannot be parsed.

use crate::function::domain::InvalidDomain;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSettings {
    #[error("invalid role `{0}`; use admin or user")]
    Role(String),
    #[error("invalid placement policy `{0}`; use bin-pack, spread or locality")]
    Policy(String),
    #[error("invalid retry cause `{0}`; use failure or timeout")]
    RetryCause(String),
    #[error("the {of} settings take {len} bytes, but the limit is {max}")]
    TooLarge { of: &'static str, len: usize, max: usize },
    #[error("invalid user settings: {0}")]
    UserJson(String),
    #[error("invalid function settings at line {line}, column {column}")]
    FunctionJson { line: usize, column: usize },
    #[error(
        "only the server can set layers, working_directory_layer, image, image_key and \
         encrypted_secrets"
    )]
    ServerField,
    #[error(transparent)]
    Domain(#[from] InvalidDomain),
    #[error(transparent)]
    Pin(#[from] faasm_types::id::IdError),
    #[error("the number of threads must be at most {0}")]
    TooManyThreads(u32),
    #[error("invalid number of cpus `{0}`; use a number from 0 to 4096, such as 0.5")]
    Cpus(String),
    #[error("the length of {what} is {len}, but must be from 1 to {max}")]
    Length { what: &'static str, len: usize, max: usize },
    #[error("invalid environment variable name {0:?}")]
    VariableName(String),
    #[error("the value of an environment variable contains a NUL")]
    VariableValue,
}
