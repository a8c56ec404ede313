//! Stands in for the driver without the feature `postgres`. No address is valid, so nothing else can be called.

use std::{fmt, path::Path, time::Duration};

use super::statement::Statement;
use crate::{database::Row, error::StoreError};

#[derive(Clone, Debug)]
pub struct Address(!);

impl Address {
    pub(crate) fn parse(_: &str, _: Option<&Path>) -> Result<Self, StoreError> {
        Err(StoreError("this wardkeep was built without the feature `postgres`".into()))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {}
    }
}

pub(crate) struct Connection(!);

impl Connection {
    pub(crate) fn new(address: Address) -> Self {
        Self(address.0)
    }

    pub(crate) async fn begin(&mut self, _: Vec<Statement>, _: Duration) -> Result<Vec<Row>, StoreError> {
        match self.0 {}
    }

    pub(crate) async fn go_on(&mut self, _: Vec<Statement>, _: Duration) -> Result<Vec<Row>, StoreError> {
        match self.0 {}
    }

    pub(crate) fn is_in_doubt(&self) -> bool {
        match self.0 {}
    }

    pub(crate) fn close(&mut self) {}

    pub(crate) fn listening(self, _: &'static str) -> Self {
        self
    }

    pub(crate) async fn notified(&self) {}
}
