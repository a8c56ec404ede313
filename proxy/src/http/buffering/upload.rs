//! Receives the slow body of a request before that takes a worker.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt as _;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, timeout, timeout_at},
};
use tonic::{Status, body::Body};

use super::{Frames, IDLE_TIMEOUT, Item, spool::Spool, unreadable};

/// A body that has not ended in this time, and is not [fast](is_fast), goes to a file.
const FIRST_LOOK: Duration = Duration::from_millis(100);

/// So much of a body is read into memory to see how fast it comes.
const MAX_HELD_BYTES: usize = 1 << 20;

/// What all bodies may have in memory for that. Each can have one more frame.
static MEMORY: Semaphore = Semaphore::const_new(8 << 20);

/// A body is fast if it will have arrived within this time.
const FAST: Duration = Duration::from_secs(1);

/// A body on its way: first what is in the file, then what is in memory, then what the caller has yet to send.
struct Upload {
    spool: Spool,
    held: VecDeque<Frame<Bytes>>,
    shares: Vec<SemaphorePermit<'static>>,
    rest: Body,
}

/// Returns the same body, when it has arrived, has proven fast, or no more of it can be kept.
pub(in crate::http) async fn receive(rest: Body, length: u64) -> Result<Body, Status> {
    let mut upload = Upload { spool: Spool::default(), held: VecDeque::new(), shares: Vec::new(), rest };
    if !upload.is_fast(length).await? {
        while upload.move_to_file().await && upload.read_frame().await? {}
    }

    let frames = stream::unfold(upload, async |mut upload| Some((upload.next().await?, upload)));
    Ok(Body::new(Frames::new(frames.boxed())))
}

impl Upload {
    /// Returns false at the end of the body.
    async fn read_frame(&mut self) -> Result<bool, Status> {
        let frame = timeout(IDLE_TIMEOUT, self.rest.frame()).await;
        let frame =
            frame.map_err(|_| Status::deadline_exceeded("the request body did not arrive in time"))?;
        match frame.transpose()? {
            Some(frame) => self.held.push_back(frame),
            None => self.rest = Body::empty(),
        }
        Ok(!self.rest.is_end_stream())
    }

    async fn is_fast(&mut self, length: u64) -> Result<bool, Status> {
        let begun = Instant::now();
        let mut bytes = 0;
        while bytes < MAX_HELD_BYTES {
            let Ok(goes_on) = timeout_at(begun + FIRST_LOOK, self.read_frame()).await else {
                return Ok(false);
            };
            if !goes_on? {
                return Ok(true);
            }
            let new = self.held.back().and_then(Frame::data_ref).map_or(0, Bytes::len);
            bytes += new;
            let Ok(share) = MEMORY.try_acquire_many(new as u32) else { return Ok(false) };
            self.shares.push(share);
        }
        Ok(begun.elapsed().mul_f64(length as f64 / bytes as f64) < FAST)
    }

    /// Returns whether all that was in memory is in the file now.
    async fn move_to_file(&mut self) -> bool {
        while let Some(data) = self.held.front().and_then(Frame::data_ref) {
            if !self.spool.push(data).await {
                return false;
            }
            self.held.pop_front();
        }
        self.shares.clear();
        self.held.is_empty()
    }

    /// The next frame, and whether it is the last.
    async fn next(&mut self) -> Option<(Item, bool)> {
        let item = match self.spool.pop().await {
            Some(read) => read.map(Frame::data).map_err(unreadable),
            None => match self.held.pop_front() {
                Some(frame) => Ok(frame),
                None => self.rest.frame().await?,
            },
        };
        if self.held.is_empty() {
            self.shares.clear();
        }
        Some((item, self.spool.is_empty() && self.held.is_empty() && self.rest.is_end_stream()))
    }
}
