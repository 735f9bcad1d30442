//! Tells an activation that its host has something new, such as a message.

use std::sync::{Arc, Weak};
use std::task::Wake;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::host::wasi::PipeEnd;
use crate::host::wasi::descriptors::{OpenFile, OpenFileKind, flags, rights};

#[derive(Default)]
pub struct ActivationSignal {
    changed: Notify,
    /// The write end and the read end of the pipe that the guest's event loop polls.
    pipe: Mutex<Option<(Arc<PipeEnd>, Weak<OpenFile>)>>,
}

impl ActivationSignal {
    /// Waits until `poll` returns something.
    pub async fn wait_for<T>(&self, mut poll: impl FnMut() -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = poll() {
                return found;
            }
            changed.await;
        }
    }

    /// Completes at the first signal after this call.
    pub fn next(&self) -> impl Future<Output = ()> {
        self.changed.notified()
    }

    /// Returns the read end of the pipe. A new one is readable, because it has missed signals.
    pub fn open(&self) -> Arc<OpenFile> {
        let mut pipe = self.pipe.lock();
        if let Some(open) = pipe.as_ref().and_then(|(_, reader)| reader.upgrade()) {
            return open;
        }
        let [reader, writer] = PipeEnd::pair();
        writer.make_readable();
        let open = OpenFile::new(OpenFileKind::Pipe(reader), rights::READ, flags::NONBLOCK);
        *pipe = Some((Arc::new(writer), Arc::downgrade(&open)));
        open
    }

    pub fn is_read_by(&self, open: &OpenFile) -> bool {
        self.pipe.lock().as_ref().is_some_and(|(_, reader)| std::ptr::eq(reader.as_ptr(), open))
    }
}

impl Wake for ActivationSignal {
    fn wake(self: Arc<Self>) {
        self.changed.notify_waiters();
        let writer = self.pipe.lock().as_ref().map(|(writer, _)| writer.clone());
        if let Some(writer) = writer {
            writer.make_readable();
        }
    }
}
