//! Searches without an index: reads all files in parallel, until there are enough hits.

use std::{ops::Range, sync::Arc};

use rayon::prelude::*;

use super::{
    Answer, BuildError, Corpus, DataPath, Engine, Hit, KeepGoing, Query, SearchError, Stopped,
    matcher::Matcher,
};

/// Approximate size of a block of files, the unit of work for a thread.
const BLOCK_BYTES: usize = 128 * 1024;
/// The calling thread scans this many blocks before it wakes others, because waking them takes about as long.
const FIRST_BLOCKS: usize = 8;

/// Scans the files in memory.
///
/// It works in waves, each twice as large as the one before, and stops after the wave that has enough hits.
/// So a query with many hits reads little text.
pub struct Scan {
    corpus: Arc<Corpus>,
    blocks: Vec<Range<usize>>,
    pool: rayon::ThreadPool,
}

impl Scan {
    /// Creates the engine and its threads.
    ///
    /// # Errors
    /// Fails with [`BuildError::Threads`] if the threads do not start.
    pub fn new(corpus: Arc<Corpus>) -> Result<Self, BuildError> {
        let pool = super::pool("scan")?;
        let blocks = blocks(&corpus);
        Ok(Self { corpus, blocks, pool })
    }

    /// Returns the hits in a block, at most `room` of them.
    fn block(
        &self,
        block: &Range<usize>,
        matcher: &Matcher<'_>,
        room: usize,
        keep_going: KeepGoing<'_>,
    ) -> Result<Vec<Hit>, Stopped> {
        let mut hits = Vec::new();
        for file in &self.corpus.files[block.clone()] {
            matcher.collect(&file.path, &file.text, room, &mut hits, keep_going)?;
            if hits.len() >= room {
                break;
            }
        }
        Ok(hits)
    }
}

impl Engine for Scan {
    fn data_path(&self) -> DataPath {
        DataPath::Scan
    }

    fn search(&self, query: &Query, limit: usize, keep_going: KeepGoing<'_>) -> Result<Answer, SearchError> {
        let matcher = Matcher::new(query);
        let upto = limit.saturating_add(1);
        let mut hits = Vec::new();
        let (lead, mut rest) = self.blocks.split_at(FIRST_BLOCKS.min(self.blocks.len()));
        for block in lead {
            if hits.len() >= upto {
                break;
            }
            hits.extend(self.block(block, &matcher, upto - hits.len(), keep_going)?);
        }
        let mut wave = FIRST_BLOCKS;
        while !rest.is_empty() && hits.len() < upto {
            let (now, later) = rest.split_at(wave.min(rest.len()));
            let room = upto - hits.len();
            let work = |block| self.block(block, &matcher, room, keep_going);
            let found: Vec<Vec<Hit>> =
                self.pool.install(|| now.par_iter().map(work).collect::<Result<_, _>>())?;
            hits.extend(found.into_iter().flatten().take(room));
            (rest, wave) = (later, wave * 2);
        }
        Ok(Answer::cut(hits, limit))
    }
}

/// Divides the files into blocks of about the same size.
fn blocks(corpus: &Corpus) -> Vec<Range<usize>> {
    let mut blocks = Vec::new();
    let (mut start, mut bytes) = (0, 0);
    for (index, file) in corpus.files.iter().enumerate() {
        bytes += file.text.len();
        if bytes >= BLOCK_BYTES {
            blocks.push(start..index + 1);
            (start, bytes) = (index + 1, 0);
        }
    }
    if start < corpus.files.len() {
        blocks.push(start..corpus.files.len());
    }
    blocks
}
