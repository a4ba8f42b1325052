//! Users, ACLs and quotas.

use super::calls::refused;
use super::{Admin, wire as pb};
use crate::error::Error;
use crate::limits::APPLIED_EVERYWHERE_MS_MAX;
use crate::nodes::Node;
use access::scram::{Credential, ScramMechanism};
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::access::credential_wire;
use transport::machine::secret_bytes;

/// SCRAM's iteration count: twice the minimum of RFC 7677, which still takes only a few milliseconds.
const ITERATIONS: i64 = 8_192;

impl Admin {
    /// Adds and removes ACLs. Errors: `InvalidRequest` with the field, `UnsupportedVersion` before `metadata.version` 4.
    pub async fn alter_acls(&self, request: pb::AlterAclsRequest) -> Result<pb::AlterAclsResponse, Error> {
        let altered = self.command("change ACLs", request).await?;
        self.await_applied(altered.batch_no).await;
        Ok(altered)
    }

    /// Creates a user or changes its password, for the given SCRAM mechanisms. Only the salted hashes are sent to the cluster.
    /// Errors: `InvalidRequest` with the field.
    pub async fn set_password(&self, user: &str, password: &str, mechanisms: &[ScramMechanism]) -> Result<(), Error> {
        let credential = |mechanism: &ScramMechanism| {
            let made = Credential::of_password(*mechanism, ITERATIONS, secret_bytes::<24>().to_vec(), password);
            made.map(|made| credential_wire(user, &made))
        };
        let set = mechanisms.iter().map(credential).collect::<Result<_, _>>();
        let set = set.map_err(|error: access::scram::CredentialError| {
            let error = ApiError::bad(ErrorCode::InvalidRequest, "password", "", error.to_string());
            refused("change users", "this program".to_owned(), error)
        })?;
        self.alter_users(pb::AlterUsersRequest { set, ..Default::default() }).await?;
        Ok(())
    }

    /// Sets and removes credentials of users. Errors: `UnknownUser` if there is nothing to remove; others as
    /// [`Admin::alter_acls`].
    pub async fn alter_users(&self, request: pb::AlterUsersRequest) -> Result<pb::AlterUsersResponse, Error> {
        let altered = self.command("change users", request).await?;
        self.await_applied(altered.batch_no).await;
        Ok(altered)
    }

    /// Sets and removes quotas. Errors: as [`Admin::alter_acls`].
    pub async fn alter_quotas(&self, request: pb::AlterQuotasRequest) -> Result<pb::AlterQuotasResponse, Error> {
        let altered = self.command("change quotas", request).await?;
        self.await_applied(altered.batch_no).await;
        Ok(altered)
    }

    /// Waits until every broker has applied a change, so that a new user can log in at any of them. The wait is limited and its
    /// failure is ignored: the change is committed, and a broker that is this slow will apply it later.
    async fn await_applied(&self, batch_no: u64) {
        let request = pb::AwaitAppliedRequest { batch_no, within_ms: APPLIED_EVERYWHERE_MS_MAX };
        self.query("wait for the brokers", request, Node::await_applied).await.ok();
    }

    /// The ACLs, users and quotas that the request selects.
    pub async fn describe_access(
        &self,
        request: pb::DescribeAccessRequest,
    ) -> Result<pb::DescribeAccessResponse, Error> {
        self.command("describe access", request).await
    }
}
