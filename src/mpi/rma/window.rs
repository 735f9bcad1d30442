//! One rank's part of a window: the memory that it exposes, and its links to the other ranks.

use std::any::Any;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use faasm_wire::MalformedMessage;
use faasm_wire::mpi::rma::{LockKind, RmaMessageKind};

use super::channel::Channel;
use super::error::{ProtocolViolation, rma_error};
use super::exposure::Exposure;
use super::outgoing::Completion;
use super::received::ReceivedBatch;
use crate::constants as c;
use crate::engine::{RankEndpoint, RankRequest, RegisteredWindow, malformed};
use crate::error::Result;
use crate::group::ProcessGroup;
use crate::image::{ImageReader, ImageWriter, Persist, Restored};
use crate::memory::RankMemory;

/// What a rank contributes to a new window.
#[derive(Debug)]
pub struct WindowSetup {
    /// The same on all members, and unique in the job. It is a context, for the purposes of
    /// revocation.
    pub id: u64,
    /// The context of the communicator on which the window is created.
    pub parent_context: u64,
    pub group: ProcessGroup,
    pub memory: RankMemory,
    /// The addresses that are exposed from the start.
    pub range: Range<u64>,
}

/// How an origin reaches a target.
#[derive(Debug)]
pub enum Link {
    Local(Arc<Exposure>),
    Remote(Box<Channel>),
}

/// Targets are ranks in the window's group.
#[derive(Debug)]
pub struct Window {
    pub id: u64,
    parent_context: u64,
    pub exposure: Arc<Exposure>,
    group: ProcessGroup,
    /// Created on first use. `None` for a rank on this node that had exited by then.
    links: Box<[OnceLock<Option<Link>>]>,
}

impl Window {
    /// Makes a rank's memory accessible. All members must have done so, as a collective must then
    /// confirm, before any of them uses the window.
    pub fn open(endpoint: &Arc<RankEndpoint>, setup: WindowSetup) -> Arc<Self> {
        let WindowSetup { id, parent_context, group, memory, range } = setup;
        let exposure = Arc::new(Exposure::new(endpoint.clone(), id, memory, range));
        Self::register(exposure, parent_context, group)
    }

    fn register(exposure: Arc<Exposure>, parent_context: u64, group: ProcessGroup) -> Arc<Self> {
        let (id, endpoint) = (exposure.window, exposure.endpoint.clone());
        let links = group.members().iter().map(|_| OnceLock::new()).collect();
        let window = Arc::new(Self { id, parent_context, exposure, group, links });
        endpoint.windows().insert(id, endpoint.rank(), &window);
        window
    }

    /// Returns the link to a target. Fails if the target is on this node and has become
    /// inaccessible; a channel reports that when it is used.
    pub fn link(&self, target: u32) -> Result<&Link> {
        let link = self.find_link(target).ok_or_else(|| rma_error(c::MPIX_ERR_PROC_FAILED))?;
        match link {
            Link::Local(exposure) => exposure.error().map_or(Ok(link), |e| Err(rma_error(e))),
            Link::Remote(_) => Ok(link),
        }
    }

    /// Returns the number of targets.
    pub(super) fn size(&self) -> u32 {
        self.group.size()
    }

    /// Whether a target is on this node.
    pub fn is_local(&self, target: u32) -> bool {
        let endpoint = &self.exposure.endpoint;
        let node = self.group.world_rank(target).and_then(|rank| endpoint.node_of(rank));
        node == endpoint.node_of(endpoint.rank())
    }

    /// Requests a target's lock. Returns a request unless it was granted at once.
    pub fn lock(&self, target: u32, kind: LockKind) -> Result<Option<Arc<RankRequest>>> {
        match self.link(target)? {
            Link::Local(exposure) => exposure.request_lock(self.world_rank(), kind),
            Link::Remote(channel) => {
                channel.lock(kind)?;
                Ok(Some(channel.flush(Completion::Remote)))
            }
        }
    }

    /// Releases a target's lock, or withdraws the request for it. For a remote target, returns a
    /// request that completes with the operations of the epoch.
    pub fn unlock(&self, target: u32) -> Result<Option<Arc<RankRequest>>> {
        match self.link(target)? {
            Link::Local(exposure) => {
                exposure.unlock(self.world_rank());
                Ok(None)
            }
            Link::Remote(channel) => channel.unlock().map(Some),
        }
    }

    /// Returns a world rank's part of a window on this node.
    pub(super) fn find(endpoint: &RankEndpoint, id: u64, rank: u32) -> Option<Arc<Self>> {
        let window: Arc<dyn Any + Send + Sync> = endpoint.windows().find(id, rank)?;
        Some(window.downcast().expect("only this type registers windows"))
    }

    fn receive(
        &self,
        from: u32,
        message: RmaMessageKind,
        body: Bytes,
    ) -> std::result::Result<(), ProtocolViolation> {
        let sender = self.group.rank_of(from).ok_or(ProtocolViolation::NotMember)?;
        match message {
            RmaMessageKind::Batch(batch) => {
                self.exposure.on_batch(from, ReceivedBatch::parse(batch, body)?)
            }
            RmaMessageKind::Reply(reply) => match self.channel(sender) {
                Some(channel) => channel.on_reply(&reply, body),
                None => Err(ProtocolViolation::UnexpectedReply),
            },
        }
    }

    /// Returns the channel to a remote target. A failure creates the channels that it affects, so
    /// that their first use cannot miss it.
    fn channel(&self, target: u32) -> Option<&Channel> {
        if self.links.get(target as usize)?.get().is_none() && self.is_local(target) {
            return None;
        }
        match self.find_link(target)? {
            Link::Local(_) => None,
            Link::Remote(channel) => Some(&**channel),
        }
    }

    fn find_link(&self, target: u32) -> Option<&Link> {
        let connect = || {
            let (endpoint, rank) = (&self.exposure.endpoint, self.group.world_rank(target)?);
            if self.is_local(target) {
                return Some(Link::Local(Self::find(endpoint, self.id, rank)?.exposure.clone()));
            }
            endpoint.node_of(rank)?;
            Some(Link::Remote(Box::new(Channel::new(self.exposure.clone(), rank))))
        };
        self.links.get(target as usize)?.get_or_init(connect).as_ref()
    }

    fn world_rank(&self) -> u32 {
        self.exposure.endpoint.rank()
    }
}

impl RegisteredWindow for Window {
    fn contexts(&self) -> (u64, u64) {
        (self.id, self.parent_context)
    }

    fn on_message(
        &self,
        from: u32,
        message: RmaMessageKind,
        body: Bytes,
    ) -> std::result::Result<(), MalformedMessage> {
        self.receive(from, message, body).map_err(|violation| malformed(&violation.to_string()))
    }

    fn busy_origin(&self) -> Option<u32> {
        let mut links = self.links.iter().filter_map(|link| link.get()?.as_ref());
        links
            .any(|link| matches!(link, Link::Remote(it) if !it.is_idle()))
            .then(|| self.world_rank())
    }

    fn fail(&self, class: i32) {
        self.exposure.close(class);
        let channels = (0..self.group.size()).filter_map(|target| self.channel(target));
        channels.for_each(|channel| channel.fail(class));
    }

    fn on_rank_exit(&self, rank: u32) {
        if rank == self.world_rank() {
            return self.fail(c::MPIX_ERR_PROC_FAILED);
        }
        let Some(member) = self.group.rank_of(rank) else { return };
        self.exposure.on_origin_exit(rank);
        if let Some(channel) = self.channel(member) {
            channel.fail(c::MPIX_ERR_PROC_FAILED);
        }
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        self.exposure.endpoint.windows().remove(self.id, self.world_rank());
        self.exposure.close(c::MPI_ERR_WIN);
    }
}

/// The links are idle at a checkpoint, and are created again on first use.
impl Persist for Arc<Window> {
    fn save(&self, image: &mut ImageWriter) {
        let Window { exposure, parent_context, group, id: _, links: _ } = &**self;
        image.write(exposure).write(parent_context).write(group);
    }

    fn restore(image: &mut ImageReader) -> Restored<Self> {
        Ok(Window::register(image.read()?, image.read()?, image.read()?))
    }
}
