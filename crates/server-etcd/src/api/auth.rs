//! The service Auth: users, roles, passwords and tokens.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bramah_etcd::pb::permission::Type;
use bramah_etcd::{Code, Status, pb};
use bramah_machine::keyspace::{Access, Auth, AuthChange, Error, Grant, KeyRange, Operation, ROOT, Token};
use bramah_server_front::identity::etcd_tokens;
use bytes::Bytes;
use tokio::time::Instant;

use crate::passwords::matches;
use crate::service::Handler;

/// The cost of bcrypt, as in etcd.
const COST: u32 = 10;

/// How long a password waits for its turn: long enough for a thousand clients that start together. They do not retry.
const HASHING_LIMIT: Duration = Duration::from_secs(60);

/// bcrypt would ignore further bytes.
const MAX_PASSWORD_BYTES: usize = 72;

/// Far more than the longest name, and the 72 bytes of a password that count.
const MAX_CREDENTIALS_BYTES: usize = 16 << 10;

impl Handler {
    pub(crate) async fn change_auth(&self, change: AuthChange) -> Result<pb::Done, Status> {
        self.write_plain(Operation::Auth(change)).await
    }

    pub(crate) async fn add_user(&self, request: pb::UserAddRequest) -> Result<pb::Done, Status> {
        let password = match request.options.is_some_and(|options| options.no_password) {
            true => None,
            false => Some(self.hash(request.password, &request.hashed_password).await?),
        };
        self.change_auth(AuthChange::AddUser { name: request.name, password }).await
    }

    pub(crate) async fn change_password(&self, request: pb::Password) -> Result<pb::Done, Status> {
        let password = match request.password.is_empty() && request.hashed_password.is_empty() {
            // As in etcd, no password matches this.
            true => Bytes::new(),
            false => self.hash(request.password, &request.hashed_password).await?,
        };
        self.change_auth(AuthChange::ChangePassword { name: request.name, password }).await
    }

    /// The hash of a password, or the one that the client has sent in base64 instead.
    async fn hash(&self, password: String, hashed: &str) -> Result<Bytes, Status> {
        if password.is_empty() && !hashed.is_empty() {
            return STANDARD.decode(hashed).map(Bytes::from).map_err(|_| Error::InvalidAuthChange.into());
        }
        if password.len() > MAX_PASSWORD_BYTES {
            return Err(Status::of(Code::Unknown, "bcrypt: password length exceeds 72 bytes"));
        }
        self.administered().await?;
        let salt = rand::random();
        let hash = move |_: &_| bcrypt::hash_with_salt(password, COST, salt);
        let hash = self.etcd.hashing.run(self.cell(), Instant::now() + HASHING_LIMIT, hash).await?;
        Ok(hash.map_err(|error| Status::new(Code::Internal, error))?.to_string().into())
    }

    pub(crate) async fn grant_permission(
        &self,
        request: pb::GrantPermissionRequest,
    ) -> Result<pb::Done, Status> {
        let permission = request.perm.ok_or(Status::NO_PERMISSION_GIVEN)?;
        let kind = Type::try_from(permission.perm_type).map_err(|_| Error::InvalidAuthChange)?;
        let range = KeyRange { start: permission.key, end: permission.range_end };
        let grant = Grant { range, read: kind != Type::Write, write: kind != Type::Read };
        self.change_auth(AuthChange::GrantPermission { role: request.name, grant }).await
    }

    pub(crate) async fn authenticate(
        &self,
        pb::Password { name, password, .. }: pb::Password,
    ) -> Result<pb::AuthenticateResponse, Status> {
        // Anybody may call this, and the call may wait for seconds.
        if name.len() + password.len() > MAX_CREDENTIALS_BYTES {
            return Err(Status::AUTH_FAILED);
        }
        self.etcd.barrier().await?;
        let auth = self.cell().read(|state| state.keyspace().auth().clone());
        if !auth.is_enabled() {
            return Err(Status::AUTH_NOT_ENABLED);
        }
        let hash =
            auth.user(&name).map_err(|_| Status::AUTH_FAILED)?.password.clone().ok_or(Status::NO_PASSWORD)?;
        let verify = move |_: &_| matches(&password, &hash);
        if !self.etcd.hashing.run(self.cell(), Instant::now() + HASHING_LIMIT, verify).await? {
            return Err(Status::AUTH_FAILED);
        }
        if auth.token_key().is_none() {
            self.write(Operation::SetTokenKey(rand::random())).await?;
        }
        let key = self.cell().read(|state| state.keyspace().auth().token_key().copied());
        let ends = (self.etcd.front.sources.clock.now_ms() / 1_000)
            .saturating_add(self.etcd.options.token_lifetime.as_secs());
        // With the revision at which the password was read: if it has changed since, the token is invalid.
        let token = Token { user: name, revision: auth.revision() };
        let token = etcd_tokens::sign(&key.ok_or(Status::AUTH_NOT_ENABLED)?, token, ends);
        Ok(pb::AuthenticateResponse { header: Some(self.etcd.current_header()), token })
    }

    /// Everybody may ask, so that a client can find out whether it has to sign in.
    pub(crate) async fn auth_status(&self) -> Result<pb::AuthStatusResponse, Status> {
        self.etcd.barrier().await?;
        let totals = self.cell().read(|state| state.keyspace().totals());
        let header = Some(self.etcd.header(totals.revision));
        Ok(pb::AuthStatusResponse {
            header,
            enabled: totals.auth_is_enabled,
            auth_revision: totals.auth_revision,
        })
    }

    async fn read_auth(
        &self,
        permit: impl FnOnce(Access<'_>) -> Result<(), Error>,
    ) -> Result<(Auth, Option<pb::Header>), Status> {
        self.etcd.barrier().await?;
        let auth = self.look(|keyspace, access| permit(access).map(|()| keyspace.auth().clone()))?;
        Ok((auth, Some(self.etcd.current_header())))
    }

    pub(crate) async fn user(&self, request: pb::Name) -> Result<pb::RolesResponse, Status> {
        let (auth, header) = self.read_auth(|access| access.permit_user(&request.name)).await?;
        Ok(pb::RolesResponse { header, roles: auth.user(&request.name)?.roles.clone() })
    }

    pub(crate) async fn users(&self) -> Result<pb::UsersResponse, Status> {
        let (auth, header) = self.read_auth(|access| access.permit_administration()).await?;
        Ok(pb::UsersResponse { header, users: auth.users().map(|(name, _)| name.to_owned()).collect() })
    }

    pub(crate) async fn role(&self, request: pb::RoleName) -> Result<pb::PermissionsResponse, Status> {
        let (auth, header) = self.read_auth(|access| access.permit_role(&request.role)).await?;
        let grants = &auth.role(&request.role)?.grants;
        let everything = [Grant { range: KeyRange::prefix(Bytes::new()), read: true, write: true }];
        let grants = if request.role == ROOT { &everything[..] } else { grants };
        Ok(pb::PermissionsResponse { header, perm: grants.iter().map(Into::into).collect() })
    }

    pub(crate) async fn roles(&self) -> Result<pb::RolesResponse, Status> {
        let (auth, header) = self.read_auth(|access| access.permit_administration()).await?;
        Ok(pb::RolesResponse { header, roles: auth.roles().map(|(name, _)| name.to_owned()).collect() })
    }
}
