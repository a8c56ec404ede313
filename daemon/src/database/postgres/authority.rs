//! The row of the certificate authority. It belongs to no leader: commands and all supervisors change it.

use wardkeep_proto::sync::Mutex;
use wardkeep_tls::{
    TlsError,
    authority::{Sealed, SharedStore},
};

use super::{
    driver::Address,
    transactions::{Postgres, User},
};
use crate::{
    database::{Database, Row, number, params},
    error::StoreError,
};

pub(crate) struct PostgresAuthority {
    database: Mutex<Box<dyn Database>>,
    name: String,
}

impl PostgresAuthority {
    pub(crate) fn open(address: &Address) -> Result<Self, StoreError> {
        Ok(Self { database: Mutex::new(Postgres::open(address, User::Anyone)?), name: address.to_string() })
    }

    fn failed(&self, why: StoreError) -> TlsError {
        TlsError::File { path: self.name.clone().into(), why: why.0 }
    }
}

fn sealed(row: &Row) -> Result<Sealed, StoreError> {
    Ok(Sealed { version: row.unsigned(0)?, bytes: row.get(1)? })
}

impl SharedStore for PostgresAuthority {
    fn name(&self) -> &str {
        &self.name
    }

    fn read(&self, known: u64) -> Result<Option<Sealed>, TlsError> {
        let sql = "SELECT version, sealed FROM authority WHERE version NOT IN (0, ?1)";
        let rows = self.database.lock().rows(sql, params![number(known)], sealed);
        Ok(rows.map_err(|why| self.failed(why))?.pop())
    }

    fn change(
        &self,
        change: &mut dyn FnMut(Option<Sealed>) -> Result<Option<Vec<u8>>, TlsError>,
    ) -> Result<(), TlsError> {
        let changed = self.database.lock().transaction(|database| {
            let before =
                database.rows("SELECT version, sealed FROM authority FOR UPDATE", &[], sealed)?.pop();
            match change(before.filter(|it| it.version > 0)) {
                Ok(Some(new)) => database
                    .execute("UPDATE authority SET version = version + 1, sealed = ?1", params![new])
                    .map(Ok),
                unchanged => Ok(unchanged.map(drop)),
            }
        });
        changed.map_err(|why| self.failed(why))?
    }
}
