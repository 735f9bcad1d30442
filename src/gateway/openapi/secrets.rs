//! Operations on secrets.

use faasm_api::calls::DeletedView;
use faasm_api::secrets::{SecretView, SecretsView};

use super::operation::OperationSet;
use super::operation::ParameterKind::{Switch, Text};

pub fn describe(api: &mut OperationSet) {
    api.tag = "secrets";
    api.add("GET /v1/secrets", "listSecrets", "List secrets, without their values")
        .query("user", Text, "List only this user's secrets.")
        .returns::<SecretsView>();
    api.add("PUT /v1/secrets/{user}/{name}", "putSecret", "Create or change a secret")
        .body("The value: UTF-8 text of at most 16 KiB.")
        .returns::<SecretView>();
    api.add("DELETE /v1/secrets/{user}/{name}", "deleteSecret", "Remove a secret")
        .query("force", Switch, "Remove it even if functions reference it.")
        .returns::<DeletedView>();
}
