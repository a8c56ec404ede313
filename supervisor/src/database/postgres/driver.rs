//! Connections to PostgreSQL.

use std::{
    env,
    error::Error,
    fmt,
    future::poll_fn,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::BytesMut;
use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{MaybeDone, maybe_done},
    stream::FuturesUnordered,
};
use rusqlite::types::{Type as ValueType, Value};
use tokio::{
    sync::Notify,
    task::{JoinSet, yield_now},
    time::timeout,
};
use tokio_postgres::{
    AsyncMessage, Client, Config,
    config::{Host, SslMode, TargetSessionAttrs},
    error::{DbError, Severity, SqlState},
    types::{IsNull, ToSql, Type, to_sql_checked},
};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::{statement::Statement, tls};
use crate::{database::Row, error::StoreError};

/// Where a database is, and how to log in. It is shown without the password.
#[derive(Clone)]
pub(crate) struct Address {
    /// One for each host.
    hosts: Arc<[Config]>,
    tls: MakeRustlsConnect,
    shown: Arc<str>,
}

impl Address {
    /// Reads a URL as libpq does. What it leaves out comes from libpq's variables, such as `PGPASSWORD`.
    ///
    /// # Errors
    /// Fails if the URL is not valid, or a file cannot be read.
    pub(crate) fn parse(url: &str, password_file: Option<&Path>) -> Result<Self, StoreError> {
        let password =
            password_file.map(|file| Ok(crate::input::file(file)?.trim_end_matches(['\r', '\n']).to_owned()));
        let variable = |name: &str| env::var(name).ok().filter(|value| !value.is_empty());
        Self::with(url, password.transpose().map_err(StoreError)?, variable).map_err(StoreError)
    }

    fn with(
        url: &str,
        password: Option<String>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        if !url.starts_with("postgres://") && !url.starts_with("postgresql://") {
            return Err("its address must look like postgres://USER@HOST/DATABASE".into());
        }
        // The driver knows nothing of certificates.
        let (url, query) = url.split_once('?').unwrap_or((url, ""));
        let (of_tls, others): (Vec<_>, Vec<_>) = query
            .split('&')
            .partition(|pair| pair.starts_with("sslmode=") || pair.starts_with("sslrootcert="));
        let of_tls: Vec<(String, String)> = serde_urlencoded::from_str(&of_tls.join("&")).unwrap_or_default();
        let setting = |key: &str| {
            let given = of_tls.iter().find(|(name, _)| name == key).map(|(_, value)| value.clone());
            given.or_else(|| variable(&format!("PG{}", key.to_uppercase())))
        };
        let (mode, tls) =
            tls::connector(setting("sslmode").as_deref(), setting("sslrootcert").map(PathBuf::from))?;
        let given: Config = format!("{url}?{}", others.join("&")).parse().map_err(|error| line(&error))?;

        let or = |given: Option<&str>, name| given.map(str::to_owned).or_else(|| variable(name));
        let user =
            or(given.get_user(), "PGUSER").ok_or("it names no user; write postgres://USER@HOST/DATABASE")?;
        let database = or(given.get_dbname(), "PGDATABASE").unwrap_or_else(|| user.clone());
        let password = password.map(Vec::from).or(given.get_password().map(Vec::from));
        let password = password.or_else(|| variable("PGPASSWORD").map(Vec::from));
        let mut common = Config::new();
        common.user(&user).dbname(&database).target_session_attrs(TargetSessionAttrs::ReadWrite);
        common.application_name(given.get_application_name().unwrap_or("wardkeep")).ssl_mode(mode);
        common.channel_binding(given.get_channel_binding());
        password.map(|password| common.password(password));
        given.get_options().map(|options| common.options(options));

        let places = places(url, &given, &variable)?;
        let hosts = places.iter().map(|(host, port)| {
            let mut config = common.clone();
            // Like libpq, which does not encrypt what stays on this machine.
            config.host(host).port(*port).ssl_mode(if host.starts_with('/') {
                SslMode::Disable
            } else {
                mode
            });
            config
        });
        let shown: Vec<_> = places.iter().map(|(host, port)| format!("{host}:{port}")).collect();
        let shown = format!("postgres://{user}@{}/{database}", shown.join(",")).into();
        Ok(Self { hosts: hosts.collect(), tls, shown })
    }

    /// Connects to the host that takes writes. All are asked at once, because one may be frozen.
    async fn connect(&self, notified: Arc<Notify>) -> Result<Open, StoreError> {
        let mut attempts: FuturesUnordered<_> =
            self.hosts.iter().map(|host| host.connect(self.tls.clone())).collect();
        let mut failures = Vec::new();
        while let Some(attempt) = attempts.next().await {
            let (client, mut connection) = match attempt {
                Ok(connected) => connected,
                Err(error) => {
                    failures.push(line(&error));
                    continue;
                }
            };
            let drive = async move {
                while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                    if let AsyncMessage::Notification(_) = message {
                        notified.notify_one();
                    }
                }
            };
            return Ok(Open { client, _driver: JoinSet::from_iter([drive]) });
        }
        failures.dedup();
        Err(StoreError(failures.join("; ")))
    }
}

/// The hosts and ports of a URL, or else of the environment.
fn places(
    url: &str,
    given: &Config,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Vec<(String, u16)>, String> {
    let name = |host: &Host| match host {
        Host::Tcp(name) => name.clone(),
        Host::Unix(dir) => dir.display().to_string(),
    };
    let mut hosts: Vec<_> = given.get_hosts().iter().map(name).filter(|host| !host.is_empty()).collect();
    if hosts.iter().any(|host| host.contains('@')) {
        // That host has a part of the password, so it must not be shown.
        return Err("it has more than one @; write those in the password as %40".to_owned());
    }
    if hosts.is_empty() {
        hosts = variable("PGHOST").as_deref().unwrap_or("localhost").split(',').map(str::to_owned).collect();
    }
    let mut ports = given.get_ports().to_vec();
    // The driver puts in the default port itself.
    if !url.contains(":5432")
        && ports.iter().all(|port| *port == 5432)
        && let Some(text) = variable("PGPORT")
    {
        let parsed: Result<_, _> = text.split(',').map(str::parse).collect();
        ports = parsed.map_err(|_| format!("PGPORT is {text:?}, which is not a port"))?;
    }
    let port = |n: usize| ports.get(n).or(ports.first()).copied().unwrap_or(5432);
    Ok(hosts.into_iter().enumerate().map(|(n, host)| (host, port(n))).collect())
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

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
    _driver: JoinSet<()>,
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
            let connected = timeout(patience, self.address.connect(self.notified.clone())).await;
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
            let mut answer = Box::pin(maybe_done(run(&open.client, statement)));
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

async fn run(client: &Client, statement: &Statement) -> Result<Option<Vec<Row>>, tokio_postgres::Error> {
    let (sql, params): (_, Vec<_>) = match statement {
        Statement::Script(sql) => return client.batch_execute(sql).await.map(|()| None),
        Statement::One(sql, values) => (sql, values.iter().map(Param::One).collect()),
        Statement::Arrays(sql, arrays) => {
            (sql, arrays.iter().map(|(kind, values)| Param::Array(*kind, values)).collect())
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
            _ => Value::from(row.try_get::<_, Option<String>>(at)?),
        })
    };
    row.columns().iter().enumerate().map(value).collect::<Result<_, _>>().map(Row)
}

#[derive(Debug)]
enum Param<'a> {
    One(&'a Value),
    Array(ValueType, &'a [Value]),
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
            Self::One(value) => types(value.data_type()).0,
            Self::Array(kind, _) => types(*kind).1,
        }
    }
}

impl ToSql for Param<'_> {
    fn to_sql(&self, kind: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        match self {
            Self::One(Value::Null) => Ok(IsNull::Yes),
            Self::One(Value::Integer(number)) => number.to_sql(kind, out),
            Self::One(Value::Real(number)) => number.to_sql(kind, out),
            // PostgreSQL refuses this character, and one bad name must not keep the history from being written.
            Self::One(Value::Text(text)) => text.replace('\0', "\u{fffd}").to_sql(kind, out),
            Self::One(Value::Blob(bytes)) => bytes.to_sql(kind, out),
            Self::Array(_, values) => values.iter().map(Param::One).collect::<Vec<_>>().to_sql(kind, out),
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
        _ => line(error),
    })
}

/// What the server has said, or else the innermost cause.
fn line(error: &tokio_postgres::Error) -> String {
    let causes = std::iter::successors(Some(error as &(dyn Error + 'static)), |&error| error.source());
    match (error.as_db_error(), causes.skip(1).last()) {
        (Some(said), _) => said.message().to_owned(),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str, variables: &[(&str, &str)]) -> Result<Address, String> {
        let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        Address::with(url, None, variable)
    }

    #[test]
    fn an_address_is_shown_without_its_password() {
        let address =
            parse("postgres://ana:secret@a,b:6/fleet?sslmode=require&application_name=x", &[]).unwrap();
        assert_eq!(format!("{address} {address:?}"), ["postgres://ana@a:5432,b:6/fleet"; 2].join(" "));
        assert_eq!(address.hosts[1].get_password(), Some(b"secret".as_slice()));
        assert_eq!(address.hosts[1].get_ssl_mode(), SslMode::Require);
    }

    #[test]
    fn the_variables_of_libpq_fill_in_what_is_left_out() {
        let variables =
            [("PGHOST", "h"), ("PGPORT", "7"), ("PGUSER", "u"), ("PGDATABASE", "d"), ("PGPASSWORD", "p")];
        let address = parse("postgres://", &variables).unwrap();
        assert_eq!(address.to_string(), "postgres://u@h:7/d");
        assert_eq!(address.hosts[0].get_password(), Some(b"p".as_slice()));
        assert_eq!(parse("postgres://ana@db:9/x", &variables).unwrap().to_string(), "postgres://ana@db:9/x");
    }

    #[test]
    fn what_is_wrong_with_an_address_is_named() {
        let wrong = |url| parse(url, &[]).unwrap_err();
        assert!(wrong("mysql://u@h/d").contains("postgres://USER@HOST/DATABASE"));
        assert!(wrong("postgres://u:p@ss@h/d").contains("%40"));
        assert!(wrong("postgres://h/d").contains("no user"));
        assert!(wrong("postgres://u@h/d?sslmode=verify-full").contains("sslrootcert"));
        assert!(wrong("postgres://u@h/d?colour=red").contains("colour"));
    }
}
