//! Connections to PostgreSQL.

use std::{error::Error, future::poll_fn, sync::Arc, time::Duration};

use bytes::BytesMut;
use futures_util::{
    FutureExt as _,
    future::{MaybeDone, maybe_done},
};
use rusqlite::types::{Type as ValueType, Value};
use tokio::{
    sync::Notify,
    task::{JoinSet, yield_now},
    time::timeout,
};
use tokio_postgres::{
    AsyncMessage, Client,
    error::{DbError, Severity, SqlState},
    types::{IsNull, ToSql, Type, to_sql_checked},
};

pub(crate) use super::address::Address;
use super::{
    address::line,
    escape::{Alphabet, escape, unescape},
    statement::Statement,
};
use crate::{database::Row, error::StoreError};

/// A connection that is opened when it is needed.
///
/// It is closed after any error, and if a call is cancelled. That ends its transaction. It also leaves a server that has
/// become a standby (SQLSTATE 25006).
pub(crate) struct Connection {
    address: Address,
    open: Option<Open>,
    channel: Option<&'static str>,
    notified: Arc<Notify>,
    /// Statements were sent, and it is not known what became of them.
    is_in_doubt: bool,
}

struct Open {
    client: Client,
    alphabet: Alphabet,
    _driver: JoinSet<()>,
}

impl Open {
    async fn to(address: &Address, notified: Arc<Notify>) -> Result<Self, StoreError> {
        let (client, mut connection) = Box::pin(address.connect()).await?;
        let encoding = connection.parameter("server_encoding").unwrap_or("UTF8").to_owned();
        let drive = async move {
            while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                if let AsyncMessage::Notification(_) = message {
                    notified.notify_one();
                }
            }
        };
        let _driver = JoinSet::from_iter([drive]);
        let alphabet = Alphabet::of(&client, &encoding).await.map_err(|error| explain(&error))?;
        Ok(Self { client, alphabet, _driver })
    }
}

impl Connection {
    pub(crate) fn new(address: Address) -> Self {
        Self { address, open: None, channel: None, notified: Arc::default(), is_in_doubt: false }
    }

    /// Makes it listen to a channel of `NOTIFY`.
    pub(crate) fn listening(self, channel: &'static str) -> Self {
        Self { channel: Some(channel), ..self }
    }

    /// Waits for a notification. It may never come, for example behind a pooler.
    pub(crate) async fn notified(&self) {
        self.notified.notified().await;
    }

    /// Like [`go_on`](Self::go_on), for the first statements of a transaction. Connects if that is needed.
    pub(crate) async fn begin(
        &mut self,
        mut statements: Vec<Statement>,
        patience: Duration,
    ) -> Result<Vec<Row>, StoreError> {
        self.is_in_doubt = false;
        // Lets the driver notice that the server has closed the connection meanwhile: the runtime looks at the socket, and
        // then the driver reads it.
        yield_now().await;
        yield_now().await;
        if self.open.as_ref().is_none_or(|open| open.client.is_closed()) {
            let connected = timeout(patience, Open::to(&self.address, self.notified.clone())).await;
            self.open = Some(connected.map_err(|_| silent(patience))??);
            statements
                .splice(..0, self.channel.map(|channel| Statement::Script(format!("LISTEN {channel}"))));
        }
        self.go_on(statements, patience).await
    }

    /// Sends statements all at once, and returns the rows of the last one that has any. Each may take `patience`.
    pub(crate) async fn go_on(
        &mut self,
        statements: Vec<Statement>,
        patience: Duration,
    ) -> Result<Vec<Row>, StoreError> {
        let open = self.open.take().ok_or_else(|| StoreError("the transaction has failed".into()))?;
        let mut answers = Vec::new();
        for statement in &statements {
            // The first poll sends it. If that fails, nothing may follow, least of all a COMMIT.
            let mut answer = Box::pin(maybe_done(run(&open, statement)));
            let _ = answer.as_mut().now_or_never();
            let has_failed = matches!(*answer, MaybeDone::Done(Err(_)));
            answers.push(answer);
            if has_failed {
                break;
            }
        }
        self.is_in_doubt = true;
        let mut last = Vec::new();
        for mut answer in answers {
            timeout(patience, answer.as_mut()).await.map_err(|_| silent(patience))?;
            let rows = answer.as_mut().take_output().transpose().map_err(|error| {
                self.is_in_doubt =
                    error.as_db_error().and_then(DbError::parsed_severity) != Some(Severity::Error);
                explain(&error)
            });
            last = rows?.flatten().unwrap_or(last);
        }
        self.is_in_doubt = false;
        self.open = Some(open);
        Ok(last)
    }

    /// Whether the statements that were sent last may have been carried out, although that has failed.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.is_in_doubt
    }

    pub(crate) fn close(&mut self) {
        self.open = None;
    }
}

async fn run(open: &Open, statement: &Statement) -> Result<Option<Vec<Row>>, tokio_postgres::Error> {
    let Open { client, alphabet, .. } = open;
    let (sql, params): (_, Vec<_>) = match statement {
        Statement::Script(sql) => return client.batch_execute(sql).await.map(|()| None),
        Statement::One(sql, values) => {
            (sql, values.iter().map(|value| Param::One(value, alphabet)).collect())
        }
        Statement::Arrays(sql, arrays) => {
            (sql, arrays.iter().map(|(kind, values)| Param::Array(*kind, values, alphabet)).collect())
        }
    };
    let typed: Vec<_> = params.iter().map(|param| (param as &(dyn ToSql + Sync), param.kind())).collect();
    // Not prepared: behind a pooler, the next transaction may have another session.
    let rows = client.query_typed(sql, &typed).await?;
    rows.iter().map(values_of).collect::<Result<_, _>>().map(Some)
}

fn values_of(row: &tokio_postgres::Row) -> Result<Row, tokio_postgres::Error> {
    let value = |(at, column): (usize, &tokio_postgres::Column)| {
        Ok(match *column.type_() {
            Type::BOOL => row.try_get::<_, Option<bool>>(at)?.into(),
            Type::INT4 => row.try_get::<_, Option<i32>>(at)?.into(),
            Type::INT8 => row.try_get::<_, Option<i64>>(at)?.into(),
            Type::FLOAT8 => row.try_get::<_, Option<f64>>(at)?.into(),
            Type::BYTEA => row.try_get::<_, Option<Vec<u8>>>(at)?.into(),
            _ => Value::from(row.try_get::<_, Option<String>>(at)?.map(unescape)),
        })
    };
    row.columns().iter().enumerate().map(value).collect::<Result<_, _>>().map(Row)
}

/// Values, with the characters that the database takes.
#[derive(Debug)]
enum Param<'a> {
    One(&'a Value, &'a Alphabet),
    Array(ValueType, &'a [Value], &'a Alphabet),
}

impl Param<'_> {
    fn kind(&self) -> Type {
        let types = |kind| match kind {
            ValueType::Null => (Type::UNKNOWN, Type::UNKNOWN),
            ValueType::Integer => (Type::INT8, Type::INT8_ARRAY),
            ValueType::Real => (Type::FLOAT8, Type::FLOAT8_ARRAY),
            ValueType::Text => (Type::TEXT, Type::TEXT_ARRAY),
            ValueType::Blob => (Type::BYTEA, Type::BYTEA_ARRAY),
        };
        match self {
            Self::One(value, _) => types(value.data_type()).0,
            Self::Array(kind, ..) => types(*kind).1,
        }
    }
}

impl ToSql for Param<'_> {
    fn to_sql(&self, kind: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        match self {
            Self::One(Value::Null, _) => Ok(IsNull::Yes),
            Self::One(Value::Integer(number), _) => number.to_sql(kind, out),
            Self::One(Value::Real(number), _) => number.to_sql(kind, out),
            Self::One(Value::Text(text), alphabet) => escape(text, alphabet).to_sql(kind, out),
            Self::One(Value::Blob(bytes), _) => bytes.to_sql(kind, out),
            Self::Array(_, values, alphabet) => {
                Vec::from_iter(values.iter().map(|value| Param::One(value, alphabet))).to_sql(kind, out)
            }
        }
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}

fn silent(patience: Duration) -> StoreError {
    StoreError(format!("the database has not answered within {patience:.1?}"))
}

fn explain(error: &tokio_postgres::Error) -> StoreError {
    StoreError(match error.code() {
        Some(&SqlState::DISK_FULL) => "the disk of the database is full".to_owned(),
        Some(&SqlState::READ_ONLY_SQL_TRANSACTION) => "the database takes no writes".to_owned(),
        // The classes for data, constraints and the limits of PostgreSQL.
        Some(code) if matches!(code.code().get(..2), Some("22" | "23" | "54")) => {
            return StoreError::of_row(&line(error));
        }
        _ => line(error),
    })
}
