//! `tls` and `join`. Only `join` and `tls renew` talk to the supervisor. The others use the files of this machine, or
//! the shared store.

use std::time::{Duration, SystemTime};

use serde_json::json;
use tokio::time::timeout;
use wardkeep_console::{
    operator::{
        exit::{Exit, Failure},
        resolve,
        session::{Session, actor},
        table::Table,
    },
    project::{self, Found},
};
use wardkeep_proto::{identity::Role, machine_name};
use wardkeep_tls::{
    Credentials, TlsError, Token,
    authority::{Authority, AuthorityFile, Grant},
    has_certificate, joined_supervisor, utc,
};

use crate::cli::{
    args::{GrantArgs, JoinArgs, StoreArgs, TlsCommand, TokenArgs},
    store,
};

const DAY: Duration = Duration::from_hours(24);

/// Runs a subcommand of `tls`.
///
/// # Errors
/// Fails if a file cannot be read or written, or if the request is refused.
pub(crate) async fn run(session: &Session, command: &TlsCommand, store: &StoreArgs) -> Result<Exit, Failure> {
    let file = &match command {
        TlsCommand::Status => AuthorityFile::of(&session.tls_dir),
        TlsCommand::Init { .. } => store::open(&session.tls_dir, store).await?.1,
        _ => store::authority(session, store).await?,
    };
    match command {
        TlsCommand::Init { name, lifetime, token } => init(session, file, name, *lifetime, token),
        TlsCommand::Token(args) => token(session, file, args, ""),
        TlsCommand::Ls => ls(session, file),
        TlsCommand::Revoke { id } => revoke(session, file, id),
        TlsCommand::Rotate { finish: false, .. } => {
            change(file, |authority, now| authority.rotate(&actor(), now))?;
            let text = "There is a new authority, and all tokens are revoked. Machines that run get new certificates \
                within seconds. When `wardkeep tls ls` shows none with the old authority, run \
                `wardkeep tls rotate --finish`, and make a new backup.";
            done(session, text)
        }
        TlsCommand::Rotate { finish: true, force } => finish_rotation(session, file, *force),
        TlsCommand::Renew => renew(session, file).await,
        TlsCommand::Status => status(session).await,
    }
}

/// Fails unless there is an authority.
pub(super) fn existing(file: &AuthorityFile) -> Result<&AuthorityFile, Failure> {
    Some(file).filter(|file| file.exists()).ok_or_else(|| {
        let why = match file.path().parent() {
            Some(dir) if dir == file.dir() => format!(
                "you have no authority in {}; run this on the supervisor's machine, as the user who ran `wardkeep tls init`, \
                 or name the shared store with --store",
                dir.display()
            ),
            _ => format!("{} has no authority; create one with `wardkeep tls init`", file.path().display()),
        };
        Failure::not_found(why)
    })
}

pub(super) fn change<T>(
    file: &AuthorityFile,
    change: impl FnOnce(&mut Authority, SystemTime) -> Result<T, TlsError>,
) -> Result<T, Failure> {
    let now = SystemTime::now();
    Ok(existing(file)?.change(now, |authority| change(authority, now))?)
}

fn done(session: &Session, text: &str) -> Result<Exit, Failure> {
    let document = json!({ "schema": "wardkeep.tls-change/v1", "text": text });
    session.out.result(&document, None::<&str>, &session.out.paragraph(text, 0))
}

fn init(
    session: &Session,
    file: &AuthorityFile,
    name: &str,
    lifetime: Duration,
    args: &TokenArgs,
) -> Result<Exit, Failure> {
    let now = SystemTime::now();
    let is_new = file.create(&Authority::new(name, lifetime, now)?, now)?;
    let state = if is_new { "Created the authority" } else { "The authority exists already:" };
    let next = if matches!(project::find(), Some(Found::Up(_) | Found::Down(_))) {
        "Start or restart `wardkeep up`. Then `wardkeep tls token --up` prints the command for another machine. \
         The line below is only for one that runs `wardkeep serve node`."
    } else {
        "Start or restart `wardkeep serve supervisor`. Then run the line below on the machine of a node. \
         `wardkeep tls token` prints one for each further machine."
    };
    let state = format!("{state} {}. Back it up, and keep it secret.", file.path().display());
    let preamble = [state.as_str(), next].map(|line| session.out.paragraph(line, 0) + "\n").concat();
    let for_node =
        GrantArgs { role: Role::Node.name().to_owned(), up: false, name: None, token: args.clone() };
    token(session, file, &for_node, &preamble)
}

/// Creates a token, and prints `preamble` and the command that uses it.
fn token(session: &Session, file: &AuthorityFile, args: &GrantArgs, preamble: &str) -> Result<Exit, Failure> {
    let GrantArgs { role, up, name, token: args } = args;
    let ttl = args.ttl.unwrap_or(DAY);
    if !(Duration::from_secs(1)..=DAY * 366).contains(&ttl) {
        return Err(Failure::usage("--ttl must be between a second and a year"));
    }
    let until = SystemTime::now() + ttl;
    let grant = Grant { role: role.clone(), name: name.clone(), until, reusable: args.ttl.is_some() };
    let token = change(file, |authority, _| {
        let token = if args.ephemeral {
            authority.ephemeral_token(grant, &actor())?
        } else {
            authority.token(grant, &actor())?
        };
        if *up {
            authority.give_to_up(&token);
        }
        args.token_file.iter().try_for_each(|file| token.write(file)).map(|()| token.to_string())
    })?;
    let (token, argument) = match &args.token_file {
        Some(file) => (None, format!("--token-file {}", file.display())),
        None => (Some(token.clone()), token),
    };
    let named = |flag| name.as_ref().map_or_default(|name| format!(" {flag} {name}"));
    let command = match up {
        false => format!("wardkeep join {argument}{}", named("--name")),
        true if token.is_some() => format!("wardkeep up --join {argument}{}", named("--node-name")),
        true => format!("wardkeep up {argument}{}", named("--node-name")),
    };
    let document =
        json!({ "schema": "wardkeep.tls-token/v1", "token": token, "command": command, "until": utc(until) });
    session.out.result(&document, token, &format!("{preamble}{command}\n"))
}

fn ls(session: &Session, file: &AuthorityFile) -> Result<Exit, Failure> {
    let (authority, now) = (existing(file)?.read()?, SystemTime::now());
    let members = authority.members(now).map(|(name, member)| {
        let note = match member.has_old_root {
            _ if member.until < now => "expired",
            true => "old authority",
            false if authority.is_ephemeral(name) => "ephemeral",
            false if authority.is_up(name) => "up",
            false => "",
        };
        [name.clone(), "certificate".to_owned(), utc(member.until), note.to_owned()]
    });
    let tokens = authority.tokens(now).map(|(id, Grant { role, name, until, reusable })| {
        let note = format!(
            "for {role}/{}{}, {}",
            name.as_deref().unwrap_or("*"),
            if authority.is_token_for_up(id) { " of up" } else { "" },
            if *reusable { "reusable" } else { "once" }
        );
        [id.to_owned(), "token".to_owned(), utc(*until), note]
    });
    let rows: Vec<_> = members.chain(tokens).collect();
    let text = || {
        let mut table = Table::new(["ID", "KIND", "VALID UNTIL", "NOTE"]).optional(&["KIND", "VALID UNTIL"]);
        rows.iter().for_each(|row| table.row(row.clone().map(Into::into)));
        if rows.is_empty() { "no certificates or tokens\n".to_owned() } else { table.render(&session.out) }
    };
    let entries = rows.iter().map(|[id, kind, until, note]| {
        (id.clone(), json!({ "id": id, "kind": kind, "until": until, "note": note }))
    });
    let document = |entries| json!({ "schema": "wardkeep.tls-entries/v1", "entries": entries });
    session.out.list(entries, "wardkeep.tls-entry/v1", document, text)
}

fn revoke(session: &Session, file: &AuthorityFile, id: &str) -> Result<Exit, Failure> {
    let missing =
        || Failure::not_found(format!("no token or certificate has the ID {id:?}; see `wardkeep tls ls`"));
    done(session, &change(file, |authority, _| Ok(authority.revoke(id, &actor())))?.ok_or_else(missing)?)
}

fn finish_rotation(session: &Session, file: &AuthorityFile, force: bool) -> Result<Exit, Failure> {
    let revoked = change(file, |authority, now| match authority.not_rotated(now) {
        None => Err(TlsError::Refused(
            "no rotation is in progress; begin one with `wardkeep tls rotate`".to_owned(),
        )),
        Some(waiting) if !waiting.is_empty() && !force => Err(TlsError::Refused(format!(
            "the old authority is still used by {}; run `wardkeep tls renew` there, or revoke them with --force",
            resolve::list(waiting)
        ))),
        Some(_) => Ok(authority.finish_rotation(&actor())),
    })?;
    let revoked =
        if revoked.is_empty() { String::new() } else { format!(" Revoked: {}", revoked.join(", ")) };
    done(session, &format!("The old authority is no longer trusted.{revoked}"))
}

async fn renew(session: &Session, file: &AuthorityFile) -> Result<Exit, Failure> {
    let dir = session.certificate_dir();
    let credentials = Credentials::open(&dir)?;
    let before = credentials.details();
    if file.exists() {
        change(file, |_, _| Ok(()))?;
    } else if joined_supervisor(&dir).is_some() {
        ask_for_renewal(session, &credentials).await?;
    } else {
        return Err(Failure::usage("this certificate is from your own authority; renew it there"));
    }
    credentials.reload();
    let now = credentials.details();
    let what =
        if now == before { format!("Not due before {}", utc(now.renew_at())) } else { "Renewed".to_owned() };
    done(session, &format!("{what}. The certificate is valid until {}.", utc(now.until)))
}

async fn ask_for_renewal(session: &Session, credentials: &Credentials) -> Result<(), Failure> {
    // Connecting has tried it already, but does not say why the supervisor refuses.
    let channel = session.channel(&session.supervisor).await?;
    credentials.reload();
    let renewed = timeout(session.timeout, credentials.renew(&channel.0)).await;
    Ok(renewed.map_err(|_| Failure::no_answer(&session.supervisor))??)
}

async fn status(session: &Session) -> Result<Exit, Failure> {
    let dir = &session.certificate_dir();
    let exit = if has_certificate(dir) { Exit::Failed } else { Exit::NotFound };
    let credentials = Credentials::open(dir).map_err(|why| Failure::new(exit, why.to_string()))?;
    // Only the supervisor knows whether it was revoked.
    let mut refusal = None;
    if joined_supervisor(dir).is_some() {
        match ask_for_renewal(session, &credentials).await {
            Err(failure) if matches!(failure.exit, Exit::Unreachable | Exit::Timeout) => {
                session.out.progress(&format!("(not checked whether it was revoked: {})", failure.message));
            }
            asked => refusal = asked.err().map(|failure| failure.message),
        }
    }
    let (identity, details, supervisor) =
        (credentials.identity(), credentials.details(), joined_supervisor(dir));
    let (problem, authority) =
        (credentials.check().err().map(|why| why.to_string()).or(refusal), credentials.authority());
    let document = json!({
        "schema": "wardkeep.tls-status/v1",
        "identity": identity.to_string(),
        "spiffe_id": identity.uri(),
        "hosts": details.hosts,
        "from": utc(details.from),
        "until": utc(details.until),
        "key": details.key,
        "authority_until": utc(authority.until),
        "supervisor": supervisor,
        "dir": dir.display().to_string(),
        "problem": problem,
    });
    let mut facts = Table::bare();
    facts.fact("problem", problem.as_deref().unwrap_or_default());
    facts.fact("identity", identity.to_string());
    facts.fact("domain", identity.domain());
    facts.fact("hosts", details.hosts.join(", "));
    facts.fact("valid until", utc(details.until));
    facts.fact("authority", format!("valid until {}", utc(authority.until)));
    facts.fact("supervisor", supervisor.unwrap_or_default());
    facts.fact("files", dir.display().to_string());
    session.out.result(&document, [identity], &facts.render(&session.out))?;
    Ok(if problem.is_none() { Exit::Ok } else { Exit::Failed })
}

/// Runs `join`.
///
/// # Errors
/// Fails if the supervisor does not answer, or does not accept the token.
pub(crate) async fn join(session: &Session, args: &JoinArgs) -> Result<Exit, Failure> {
    let mut token = match &args.token {
        Some(token) => token.clone(),
        None => Token::read(&args.token_file.clone().unwrap_or_default())?,
    };
    if let Some(address) = &args.address {
        token.supervisor = address.to_string();
    }
    let (dir, address) = (&session.tls_dir, format!("https://{}", token.supervisor));
    let replaced = Credentials::open(dir).ok().map(|old| old.identity());
    let joined = wardkeep_tls::join(&token, args.name.as_deref().unwrap_or(machine_name()), &args.host, dir);
    let joined = timeout(session.timeout, joined).await.map_err(|_| Failure::no_answer(&address))?;
    let joined = joined.map_err(|error| Failure::usage(error.to_string()))?.map_err(|status| {
        let mut failure = Failure::from_status(&address, &status);
        if failure.exit == Exit::Unreachable && !failure.is_handshake() {
            failure.message.push_str("; start or restart `wardkeep serve supervisor` there");
        }
        if let Some(old) = replaced.as_ref().filter(|_| failure.exit == Exit::Denied) {
            failure.message.push_str(&format!("; this machine has joined as {old} before"));
        }
        failure
    });
    let identity = joined?.identity();
    let next = match identity.role() {
        Role::Node => "wardkeep serve node",
        Role::Operator | Role::Viewer | Role::Supervisor => "wardkeep status",
        Role::Proxy => "wardkeep proxy --listen 0.0.0.0:7600",
        Role::Client => "wardkeep call SERVICE/METHOD JSON",
    };
    let next = match *dir == wardkeep_tls::default_dir() {
        true => next.to_owned(),
        false => format!("{next} --tls-dir {}", dir.display()),
    };
    let replaced = replaced.map_or_default(|old| format!(" It replaces that of {old}."));
    let text = format!("Joined as {identity}. The certificate is in {}.{replaced}", dir.display());
    let document = json!({ "schema": "wardkeep.join/v1", "identity": identity.to_string(), "dir": dir.display().to_string() });
    session.out.result(&document, [identity], &format!("{}Next: {next}\n", session.out.paragraph(&text, 0)))
}
