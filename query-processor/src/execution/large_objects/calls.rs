//! The SQL functions on large objects. Drivers call them with the FunctionCall message.

use std::sync::Arc;

use catalog::large_objects::LargeObject;
use functions::EvalContext;
use types::{Datum, Oid, SqlError, SqlResult, sqlstate};

use crate::execution::audit::audited;
use crate::execution::environment::StatementEnvironment;
use crate::execution::large_objects::descriptors::OpenObject;
use crate::execution::large_objects::store::{Header, MAXIMUM_LENGTH, Snapshot, Store};
use crate::execution::privileges::then_and_now;
use crate::services::identifiers;
use crate::transaction::nesting::Suspension;
use crate::transaction::read_only_error;

/// The bits of the mode of `lo_open`.
const INV_WRITE: i32 = 0x2_0000;
const INV_READ: i32 = 0x4_0000;

/// Whether [`call`] implements the built-in function.
pub fn implements(name: &str) -> bool {
    name.starts_with("lo_") || matches!(name, "loread" | "lowrite")
}

pub fn call(
    environment: &StatementEnvironment,
    name: &str,
    arguments: &[Datum],
) -> SqlResult<Datum> {
    use Datum::{Bytea, Int4, Int8};
    let call = Call { environment, store: Store::new(environment), name };
    let descriptors = &environment.session.large_objects;
    Ok(match (name, arguments) {
        ("lo_creat", _) => Datum::Oid(call.create(0, &[])?),
        ("lo_create", [Datum::Oid(oid)]) => Datum::Oid(call.create(*oid, &[])?),
        ("lo_from_bytea", [Datum::Oid(oid), Bytea(data)]) => Datum::Oid(call.create(*oid, data)?),
        ("lo_unlink", [Datum::Oid(oid)]) => call.unlink(*oid).map(|()| Int4(1))?,
        ("lo_get", [Datum::Oid(oid)]) => call.get(*oid, 0, i64::MAX)?,
        ("lo_get", [Datum::Oid(oid), Int8(offset), Int4(count)]) => {
            call.get(*oid, *offset, i64::from(*count))?
        }
        ("lo_put", [Datum::Oid(oid), Int8(offset), Bytea(data)]) => {
            call.put(*oid, *offset, data).map(|()| Datum::text(""))?
        }
        ("lo_open", [Datum::Oid(oid), Int4(mode)]) => Int4(call.open(*oid, *mode)?),
        ("lo_close", [Int4(descriptor)]) => descriptors.close(*descriptor).map(|()| Int4(0))?,
        ("loread", [Int4(descriptor), Int4(count)]) => call.read(*descriptor, *count)?,
        ("lowrite", [Int4(descriptor), Bytea(data)]) => {
            call.write(*descriptor, data).map(|()| Int4(data.len() as i32))?
        }
        ("lo_lseek", [Int4(descriptor), Int4(offset), Int4(whence)]) => {
            call.narrow(call.seek(*descriptor, i64::from(*offset), *whence)?, *descriptor)?
        }
        ("lo_lseek64", [Int4(descriptor), Int8(offset), Int4(whence)]) => {
            Int8(call.seek(*descriptor, *offset, *whence)? as i64)
        }
        ("lo_tell", [Int4(descriptor)]) => {
            call.narrow(descriptors.get(*descriptor)?.offset, *descriptor)?
        }
        ("lo_tell64", [Int4(descriptor)]) => Int8(descriptors.get(*descriptor)?.offset as i64),
        ("lo_truncate", [Int4(descriptor), Int4(length)]) => {
            call.truncate(*descriptor, i64::from(*length)).map(|()| Int4(0))?
        }
        ("lo_truncate64", [Int4(descriptor), Int8(length)]) => {
            call.truncate(*descriptor, *length).map(|()| Int4(0))?
        }
        ("lo_import" | "lo_export", _) => {
            let message = format!("{name} cannot access files on the server");
            let hint = format!("Use the client's function, such as \\{name} in psql.");
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).hint(hint));
        }
        _ => {
            let message = format!("unexpected arguments of function {name}");
            return Err(SqlError::new(sqlstate::INTERNAL_ERROR, message));
        }
    })
}

fn invalid(message: String) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}

/// Checks a position in an object. `purpose` names the operation in the error.
fn position(target: i64, purpose: &str) -> SqlResult<u64> {
    let valid = u64::try_from(target).ok().filter(|target| *target <= MAXIMUM_LENGTH);
    valid.ok_or_else(|| invalid(format!("invalid large object {purpose} target: {target}")))
}

/// One call of a function.
struct Call<'a> {
    environment: &'a StatementEnvironment,
    store: Store<'a>,
    name: &'a str,
}

impl Call<'_> {
    /// Starts a change. It is a nested statement until the result is dropped, so the calling
    /// statement is not undone and repeated in order to queue for a contended row.
    fn begin_change(&self) -> SqlResult<Suspension> {
        if self.environment.transaction.state.is_read_only() {
            return Err(read_only_error(&format!("{}()", self.name)));
        }
        Ok(self.environment.transaction.suspend_statement())
    }

    /// Reads a header from `store`, and gives it the object's present owner and privileges.
    fn present_header(store: Store<'_>, oid: Oid) -> SqlResult<Header> {
        let mut header = store.header(oid)?;
        store.apply_present_access(std::slice::from_mut(&mut header))?;
        Ok(header)
    }

    /// Reads a header from `store`. Fails unless the role has the privileges.
    fn permitted(&self, store: Store<'_>, oid: Oid, privileges: &str) -> SqlResult<Header> {
        let (catalog, role) = (&self.environment.catalog, self.environment.role.oid());
        let mut header = store.header(oid)?;
        then_and_now::check_large_object(self.environment, &header.object)?;
        store.apply_present_access(std::slice::from_mut(&mut header))?;
        privileges.chars().try_for_each(|one| header.object.check_privilege(catalog, role, one))?;
        self.audit(&header.object, if privileges.contains('w') { 'w' } else { 'r' })?;
        Ok(header)
    }

    fn audit(&self, object: &LargeObject, privilege: char) -> SqlResult<()> {
        let (catalog, access) = (&self.environment.catalog, (self.name, privilege));
        audited(self.environment, |auditor| auditor.large_object(catalog, access, object))
    }

    /// The result of a function that returns a position as `integer`.
    fn narrow(&self, offset: u64, descriptor: i32) -> SqlResult<Datum> {
        i32::try_from(offset).map(Datum::Int4).map_err(|_| {
            let name = self.name;
            let message =
                format!("{name} result out of range for large-object descriptor {descriptor}");
            SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message)
        })
    }

    /// Creates an object with the OID `wanted`, or with an unused one if that is 0.
    fn create(&self, wanted: Oid, data: &[u8]) -> SqlResult<Oid> {
        let _caller = self.begin_change()?;
        let services = &self.environment.services;
        loop {
            // The OID can be taken: the counter wraps around, and a restored dump chooses its own OIDs.
            let oid =
                if wanted == 0 { identifiers::propose_large_object(services)? } else { wanted };
            if self.store.create(oid, self.environment.role.oid())? {
                let header = self.store.header(oid)?;
                self.audit(&header.object, 'w')?;
                self.store.write(header, 0, data)?;
                return Ok(oid);
            }
            if wanted != 0 {
                let message = "duplicate key value violates unique constraint \
                               \"pg_largeobject_metadata_oid_index\"";
                return Err(SqlError::new(sqlstate::UNIQUE_VIOLATION, message)
                    .detail(format!("Key (oid)=({oid}) already exists.")));
            }
            EvalContext::check_interrupts(self.environment)?;
        }
    }

    fn unlink(&self, oid: Oid) -> SqlResult<()> {
        let _caller = self.begin_change()?;
        let (catalog, role) = (&self.environment.catalog, self.environment.role.oid());
        // Check before locking too, so that only an owner can make other writers wait.
        Call::present_header(self.store, oid)?.object.check_owner(catalog, role)?;
        let object = self.store.lock(oid)?.object;
        Call::present_header(self.store, oid)?.object.check_owner(catalog, role)?;
        self.audit(&object, 'w')?;
        self.environment.session.large_objects.close_object(oid);
        self.store.delete(&object)
    }

    /// Reads at most `count` bytes at `offset`.
    fn read_at(
        &self,
        store: Store<'_>,
        header: &Header,
        offset: u64,
        count: u64,
    ) -> SqlResult<Vec<u8>> {
        let count = count.min(header.length.saturating_sub(offset));
        if count > self.environment.maximum_value_bytes() as u64 {
            let message = "large object read request is too large";
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        store.read(header.object.oid, offset, count as usize)
    }

    fn write_at(&self, oid: Oid, offset: u64, data: &[u8]) -> SqlResult<()> {
        if offset + data.len() as u64 > MAXIMUM_LENGTH {
            return Err(invalid(format!(
                "invalid large object write request size: {}",
                data.len()
            )));
        }
        self.store.write(self.store.lock(oid)?, offset, data)
    }

    fn get(&self, oid: Oid, offset: i64, count: i64) -> SqlResult<Datum> {
        let count = u64::try_from(count)
            .map_err(|_| invalid("requested length cannot be negative".to_owned()))?;
        let snapshot = Snapshot::take(self.environment);
        let store = self.store.at(Some(&snapshot));
        let header = self.permitted(store, oid, "r")?;
        Ok(Datum::Bytea(self.read_at(store, &header, position(offset, "seek")?, count)?.into()))
    }

    fn put(&self, oid: Oid, offset: i64, data: &[u8]) -> SqlResult<()> {
        let _caller = self.begin_change()?;
        self.permitted(self.store, oid, "rw")?;
        self.write_at(oid, position(offset, "seek")?, data)
    }

    /// Opens an object. Privileges are checked only here, as in PostgreSQL.
    fn open(&self, oid: Oid, mode: i32) -> SqlResult<i32> {
        let writes = mode & INV_WRITE != 0;
        if !writes && mode & INV_READ == 0 {
            return Err(invalid(format!("invalid flags for opening a large object: {mode}")));
        }
        if writes && self.environment.transaction.state.is_read_only() {
            return Err(read_only_error("lo_open(INV_WRITE)"));
        }
        let snapshot = (!writes).then(|| Arc::new(Snapshot::take(self.environment)));
        let store = self.store.at(snapshot.as_deref());
        let header = self.permitted(store, oid, if writes { "rw" } else { "r" })?;
        // A descriptor for writing can read too.
        self.audit(&header.object, 'r')?;
        Ok(self.environment.session.large_objects.open(OpenObject { oid, offset: 0, snapshot }))
    }

    fn read(&self, descriptor: i32, count: i32) -> SqlResult<Datum> {
        let descriptors = &self.environment.session.large_objects;
        let open = descriptors.get(descriptor)?;
        let store = self.store.at(open.snapshot.as_deref());
        let count = u64::try_from(count).unwrap_or(0);
        let data = self.read_at(store, &store.header(open.oid)?, open.offset, count)?;
        descriptors.seek(descriptor, open.offset + data.len() as u64)?;
        Ok(Datum::Bytea(data.into()))
    }

    fn writable(&self, descriptor: i32) -> SqlResult<OpenObject> {
        let open = self.environment.session.large_objects.get(descriptor)?;
        if open.snapshot.is_some() {
            let message =
                format!("large object descriptor {descriptor} was not opened for writing");
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        Ok(open)
    }

    fn write(&self, descriptor: i32, data: &[u8]) -> SqlResult<()> {
        let _caller = self.begin_change()?;
        let open = self.writable(descriptor)?;
        self.write_at(open.oid, open.offset, data)?;
        self.environment.session.large_objects.seek(descriptor, open.offset + data.len() as u64)
    }

    fn truncate(&self, descriptor: i32, length: i64) -> SqlResult<()> {
        let _caller = self.begin_change()?;
        let open = self.writable(descriptor)?;
        let length = position(length, "truncation")?;
        self.store.truncate(self.store.lock(open.oid)?, length)
    }

    /// Moves a descriptor from the start (`whence` 0), the current position (1) or the end (2).
    fn seek(&self, descriptor: i32, offset: i64, whence: i32) -> SqlResult<u64> {
        let descriptors = &self.environment.session.large_objects;
        let open = descriptors.get(descriptor)?;
        let base = match whence {
            0 => 0,
            1 => open.offset,
            2 => self.store.at(open.snapshot.as_deref()).header(open.oid)?.length,
            _ => return Err(invalid(format!("invalid whence setting: {whence}"))),
        };
        let target = position(offset.saturating_add_unsigned(base), "seek")?;
        descriptors.seek(descriptor, target)?;
        Ok(target)
    }
}
