//! Processes that a test starts.

use std::{
    io::Write as _,
    os::{fd::OwnedFd, unix::net::UnixStream},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, BufReader, Lines},
    process::{Child, Command},
};

use crate::{isolation::share_cores, process_table::thread_states};

/// A process. It is killed when this is dropped.
pub struct Process {
    /// The process itself.
    pub child: Child,
    /// Its standard output, if the command pipes it.
    pub out: Printed,
    /// Its standard error, if the command pipes it.
    pub err: Printed,
}

impl Process {
    /// Starts a command.
    pub fn start(command: &mut Command) -> Self {
        share_cores();
        let mut child = command.kill_on_drop(true).spawn().unwrap();
        let (out, err) = (Printed::on(child.stdout.take()), Printed::on(child.stderr.take()));
        Self { child, out, err }
    }

    /// Its PID. Fails if it has ended.
    pub fn pid(&self) -> u32 {
        self.child.id().expect("it has ended")
    }

    /// Sends it a signal.
    pub fn signal(&self, which: Signal) {
        signal(self.pid(), which);
    }

    /// Waits until it has ended, and reads everything that it still prints.
    pub async fn ended(&mut self) -> ExitStatus {
        tokio::join!(self.out.finish(), self.err.finish());
        self.child.wait().await.unwrap()
    }

    /// Kills it, and waits until it has ended.
    pub async fn killed(mut self) {
        self.signal(Signal::SIGKILL);
        self.ended().await;
    }
}

/// What a program prints, line by line.
pub struct Printed {
    lines: Option<Lines<BufReader<Box<dyn AsyncRead + Send + Unpin>>>>,
    /// The lines that were read so far.
    pub seen: Vec<String>,
}

impl Printed {
    fn on(pipe: Option<impl AsyncRead + Send + Unpin + 'static>) -> Self {
        let lines =
            pipe.map(|pipe| BufReader::new(Box::new(pipe) as Box<dyn AsyncRead + Send + Unpin>).lines());
        Self { lines, seen: Vec::new() }
    }

    async fn read(&mut self) -> Option<&String> {
        let line = self.lines.as_mut()?.next_line().await.unwrap()?;
        self.seen.push(line);
        self.seen.last()
    }

    async fn finish(&mut self) {
        while self.read().await.is_some() {}
    }

    /// Waits for the next line.
    pub async fn next(&mut self) -> String {
        self.says("").await
    }

    /// Waits for a line that contains `text`.
    pub async fn says(&mut self, text: &str) -> String {
        while let Some(line) = self.read().await {
            if line.contains(text) {
                return line.clone();
            }
        }
        panic!("it ended without saying {text:?}: {:#?}", self.seen);
    }

    /// Waits for a line that contains `text`, and returns the word that follows the text.
    pub async fn word_after(&mut self, text: &str) -> String {
        let line = self.says(text).await;
        let (_, rest) = line.split_once(text).unwrap_or_default();
        rest.split_whitespace().next().unwrap_or_default().to_owned()
    }
}

/// An output that nobody reads. It is full, so the first write to it waits.
pub struct FullStream {
    writer: UnixStream,
    _reader: UnixStream,
}

impl Default for FullStream {
    fn default() -> Self {
        let (mut writer, _reader) = UnixStream::pair().unwrap();
        writer.set_nonblocking(true).unwrap();
        while writer.write(b"\n").is_ok() {}
        writer.set_nonblocking(false).unwrap();
        Self { writer, _reader }
    }
}

impl FullStream {
    /// The output, for one more process.
    pub fn stdio(&self) -> Stdio {
        OwnedFd::from(self.writer.try_clone().unwrap()).into()
    }
}

/// Sends a signal to a process. After `SIGSTOP`, waits until the process has stopped: one thread takes the signal, and the
/// others run on until that one gets a core.
pub fn signal(pid: u32, signal: Signal) {
    kill(Pid::from_raw(pid.cast_signed()), signal).unwrap();
    let is_running = || thread_states(pid).any(|state| matches!(state, 'R' | 'S' | 'D'));
    let mut waits = 0..30_000;
    while signal == Signal::SIGSTOP && is_running() {
        assert!(waits.next().is_some(), "process {pid} does not stop");
        std::thread::sleep(Duration::from_millis(1));
    }
}
