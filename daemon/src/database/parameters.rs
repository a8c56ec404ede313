//! The parameters of a statement, in a form that both engines can read.

use rusqlite::types::{Value, ValueRef};

/// [`params!`] makes them.
pub(crate) type Params<'a> = &'a [&'a dyn Param];

macro_rules! params {
    ($($param:expr),* $(,)?) => {
        &[$(&$param as &dyn $crate::database::Param),*] as $crate::database::Params<'_>
    };
}
pub(crate) use params;

/// A Rust value that has one of SQLite's five types.
pub(crate) trait Param {
    fn value(&self) -> ValueRef<'_>;
}

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Param for $type {
            fn value(&self) -> ValueRef<'_> {
                ValueRef::Integer((*self).into())
            }
        }
    )*};
}
integers!(bool, i32, u32, i64);

macro_rules! borrowed {
    ($variant:ident: $($type:ty),*) => {$(
        impl Param for $type {
            fn value(&self) -> ValueRef<'_> {
                ValueRef::$variant(self.as_ref())
            }
        }
    )*};
}
borrowed!(Text: str, String);
borrowed!(Blob: [u8], Vec<u8>);

impl Param for f64 {
    fn value(&self) -> ValueRef<'_> {
        ValueRef::Real(*self)
    }
}

impl Param for Value {
    fn value(&self) -> ValueRef<'_> {
        self.into()
    }
}

impl<T: Param> Param for Option<T> {
    fn value(&self) -> ValueRef<'_> {
        self.as_ref().map_or(ValueRef::Null, T::value)
    }
}

impl<T: Param + ?Sized> Param for &T {
    fn value(&self) -> ValueRef<'_> {
        T::value(self)
    }
}
