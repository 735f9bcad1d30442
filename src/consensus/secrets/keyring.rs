//! The keys that this node has. Each is a file `ID.key` with mode 0600, and is never deleted.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use faasm_cipher::{CipherKey, KeyId};
use parking_lot::{Mutex, RwLock};

use super::error::SecretError;

/// Bounds what peers can make this node store. Each node generates at most one key that loses the
/// race to be registered.
const MAX_KEYS: usize = 4096;
const EXTENSION: &str = "key";

#[derive(Default)]
pub struct Keyring {
    keys: RwLock<BTreeMap<KeyId, CipherKey>>,
    /// `None` until the keyring is opened. Locked while a file is written.
    dir: Mutex<Option<PathBuf>>,
}

impl Keyring {
    /// Loads the keys in `dir`, which need not exist. A damaged file is skipped, because the node
    /// can fetch its key again.
    pub fn open(&self, dir: &Path) -> io::Result<()> {
        *self.dir.lock() = Some(dir.to_owned());
        let entries = match fs::read_dir(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let path = entry?.path();
            if path.extension().is_none_or(|extension| extension != EXTENSION) {
                continue;
            }
            let key = String::from_utf8_lossy(&fs::read(&path)?).parse::<CipherKey>();
            match key.ok().filter(|key| path == file_of(dir, key)) {
                Some(key) => drop(self.keys.write().insert(key.id(), key)),
                None => tracing::warn!(file = %path.display(), "skipped a damaged key file"),
            }
        }
        Ok(())
    }

    pub fn get(&self, id: KeyId) -> Option<CipherKey> {
        self.keys.read().get(&id).copied()
    }

    /// A key that is not among `registered`, left by an attempt to create one that did not complete.
    pub fn unregistered(&self, registered: &[KeyId]) -> Option<CipherKey> {
        self.keys.read().iter().find(|(id, _)| !registered.contains(id)).map(|(_, key)| *key)
    }

    /// Adds a key, which is durable on return. Blocks on disk I/O.
    pub fn store(&self, key: CipherKey) -> io::Result<()> {
        let dir = self.dir.lock();
        let dir = dir.as_deref().ok_or_else(|| io::Error::other("the node is starting"))?;
        if self.get(key.id()).is_some() {
            return Ok(());
        }
        if self.keys.read().len() >= MAX_KEYS {
            return Err(io::Error::other(format!("{} has {MAX_KEYS} keys", dir.display())));
        }
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let path = file_of(dir, &key);
        let partial = path.with_extension("new");
        let mut options = OpenOptions::new();
        let mut file =
            options.write(true).create(true).truncate(true).mode(0o600).open(&partial)?;
        writeln!(file, "{}", key.expose())?;
        file.sync_all()?;
        fs::rename(&partial, &path)?;
        // The second sync makes a new directory durable.
        File::open(dir)?.sync_all()?;
        File::open(dir.join(".."))?.sync_all()?;
        self.keys.write().insert(key.id(), key);
        Ok(())
    }

    /// Decrypts the output of [`CipherKey::encrypt_text`] with the key that it names.
    pub(super) fn decrypt(&self, context: &str, text: &str) -> Result<String, SecretError> {
        let id = KeyId::of_ciphertext(text).ok_or(faasm_cipher::CipherError::Unauthentic)?;
        Ok(self.get(id).ok_or(SecretError::KeyUnavailable(id))?.decrypt_text(context, text)?)
    }
}

fn file_of(dir: &Path, key: &CipherKey) -> PathBuf {
    dir.join(format!("{}.{EXTENSION}", key.id()))
}
