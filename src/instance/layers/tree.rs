//! The index of a layer's tar archive. File contents stay in the archive and are never copied.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use faasm_files::tree::{MAX_NAME, MAX_TARGET};
use faasm_tar::{self as tar, TarError, TarEvent, TarKind, TarMember, TarReader};

/// Maximum number of files, directories and links, which bounds the memory of the index.
const MAX_ENTRIES: usize = 100_000;
/// Maximum number of components in a path, which bounds the work for one member.
const MAX_DEPTH: usize = 64;
/// The execute bits. Like git, a layer records nothing else of a file's permissions.
const EXECUTABLE: u32 = 0o111;

/// Identifies an entry within a layer.
pub type NodeIndex = u32;

/// Why an archive cannot be a layer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidLayer {
    #[error(transparent)]
    Archive(#[from] TarError),
    #[error("it has more than {MAX_ENTRIES} entries")]
    TooManyEntries,
    /// The member's path, and a predicate about it.
    #[error("{0:?} {1}")]
    Member(String, &'static str),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LayerNodeKind {
    /// The entries, sorted by name.
    Directory(Vec<NodeIndex>),
    File(Bytes),
    /// A symbolic link, with its target.
    Link(Arc<str>),
}

/// A directory entry of a layer.
#[derive(Debug, Clone)]
pub struct LayerNode {
    pub name: Arc<str>,
    /// The root is its own parent.
    pub parent: NodeIndex,
    pub kind: LayerNodeKind,
    /// The entry itself or, for a hard link, the first name of its file.
    pub inode: NodeIndex,
    /// The number of hard links. It is valid only in the entry that `inode` refers to.
    pub links: u32,
    pub mode: u32,
    /// In nanoseconds since 1970.
    pub modified: u64,
}

impl LayerNode {
    /// The entries of a directory, and none for anything else.
    pub fn children(&self) -> &[NodeIndex] {
        match &self.kind {
            LayerNodeKind::Directory(children) => children,
            LayerNodeKind::File(_) | LayerNodeKind::Link(_) => &[],
        }
    }

    pub fn is_directory(&self) -> bool {
        matches!(self.kind, LayerNodeKind::Directory(_))
    }
}

/// An immutable directory tree.
#[derive(Debug)]
pub struct LayerTree {
    nodes: Vec<LayerNode>,
}

impl LayerTree {
    pub const ROOT: NodeIndex = 0;

    pub fn contains(&self, index: NodeIndex) -> bool {
        (index as usize) < self.nodes.len()
    }

    /// Indexes an archive. Directories that it omits are implied by the paths in them.
    pub fn parse(archive: Bytes) -> Result<Self, InvalidLayer> {
        let mut reader = TarReader::default();
        reader.feed(archive);
        reader.close();
        let mut builder = LayerBuilder::new();
        while let Some(TarEvent::Member(member)) = reader.next_event()? {
            let content = read_content(&mut reader, &member)?;
            builder.add_member(&member, content)?;
        }
        Ok(builder.finish())
    }

    /// # Panics
    /// If the index is from another layer.
    pub fn node(&self, index: NodeIndex) -> &LayerNode {
        &self.nodes[index as usize]
    }

    pub fn child(&self, directory: NodeIndex, name: &str) -> Option<NodeIndex> {
        let children = self.node(directory).children();
        let found = children.binary_search_by(|child| (*self.node(*child).name).cmp(name));
        found.ok().map(|position| children[position])
    }

    /// Returns the path within the layer, with a leading slash. It is empty for the root.
    pub fn path(&self, index: NodeIndex) -> String {
        match self.node(index) {
            _ if index == Self::ROOT => String::new(),
            node => format!("{}/{}", self.path(node.parent), node.name),
        }
    }

    /// The approximate memory of the index, in bytes.
    pub fn index_size(&self) -> usize {
        self.nodes.iter().map(|node| size_of::<LayerNode>() + node.name.len()).sum()
    }
}

fn invalid_member(member: &TarMember, reason: &'static str) -> InvalidLayer {
    InvalidLayer::Member(member.path.chars().take(MAX_NAME).collect(), reason)
}

/// Returns the content of a member as a slice of the archive.
fn read_content(reader: &mut TarReader, member: &TarMember) -> Result<Bytes, InvalidLayer> {
    if member.size == 0 {
        return Ok(Bytes::new());
    }
    match reader.next_event()? {
        Some(TarEvent::Bytes(content)) if content.len() as u64 == member.size => Ok(content),
        _ => {
            // Fails if the content is incomplete because the archive is truncated.
            reader.next_event()?;
            Err(invalid_member(member, "is a sparse file"))
        }
    }
}

struct LayerBuilder {
    nodes: Vec<LayerNode>,
    by_name: HashMap<(NodeIndex, Arc<str>), NodeIndex>,
}

impl LayerBuilder {
    fn new() -> Self {
        let root = LayerNode {
            name: "".into(),
            parent: LayerTree::ROOT,
            kind: LayerNodeKind::Directory(Vec::new()),
            inode: LayerTree::ROOT,
            links: 1,
            mode: 0o755,
            modified: 0,
        };
        Self { nodes: vec![root], by_name: HashMap::new() }
    }

    fn add_member(&mut self, member: &TarMember, content: Bytes) -> Result<(), InvalidLayer> {
        let invalid = |reason| invalid_member(member, reason);
        let path = tar::relative(&member.path).ok_or_else(|| invalid("contains `..`"))?;
        let names: Vec<&str> = path.split_terminator('/').collect();
        if names.len() > MAX_DEPTH || names.iter().any(|name| name.len() > MAX_NAME) {
            return Err(invalid("is nested too deeply, or has a name that is too long"));
        }
        let mut original = None;
        let kind = match &member.kind {
            TarKind::Directory => {
                let directory = self.ensure_directory(&names, member)?;
                self.nodes[directory as usize].modified = member.modified;
                return Ok(());
            }
            TarKind::File => LayerNodeKind::File(content),
            TarKind::Link(target) if (1..=MAX_TARGET).contains(&target.len()) => {
                LayerNodeKind::Link(target.as_str().into())
            }
            TarKind::Link(_) => return Err(invalid("has an empty or overlong target")),
            TarKind::HardLink(target) => {
                let file = self.find(target).filter(|file| !file.is_directory());
                let file = file.ok_or_else(|| invalid("is a hard link to no earlier file"))?;
                original = Some((file.inode, file.mode, file.modified));
                file.kind.clone()
            }
            TarKind::Special => return Err(invalid("is not a file, a directory or a link")),
        };
        let (name, parents) = names.split_last().ok_or_else(|| invalid("has no name"))?;
        let parent = self.ensure_directory(parents, member)?;
        if self.child(parent, name).is_some() {
            return Err(invalid("appears twice"));
        }
        let index = self.insert(parent, name, kind, member)?;
        if let Some((inode, mode, modified)) = original {
            self.nodes[inode as usize].links += 1;
            let link = &mut self.nodes[index as usize];
            (link.inode, link.mode, link.modified) = (inode, mode, modified);
        }
        Ok(())
    }

    fn child(&self, directory: NodeIndex, name: &str) -> Option<NodeIndex> {
        self.by_name.get(&(directory, Arc::from(name))).copied()
    }

    fn find(&self, path: &str) -> Option<&LayerNode> {
        let path = tar::relative(path)?;
        let index = path.split('/').try_fold(LayerTree::ROOT, |at, name| self.child(at, name))?;
        Some(&self.nodes[index as usize])
    }

    fn ensure_directory(
        &mut self,
        names: &[&str],
        member: &TarMember,
    ) -> Result<NodeIndex, InvalidLayer> {
        let mut current = LayerTree::ROOT;
        for name in names {
            current = match self.child(current, name) {
                Some(child) if self.nodes[child as usize].is_directory() => child,
                Some(_) => return Err(invalid_member(member, "uses a file as a directory")),
                None => self.insert(current, name, LayerNodeKind::Directory(Vec::new()), member)?,
            };
        }
        Ok(current)
    }

    fn insert(
        &mut self,
        parent: NodeIndex,
        name: &str,
        kind: LayerNodeKind,
        member: &TarMember,
    ) -> Result<NodeIndex, InvalidLayer> {
        if self.nodes.len() > MAX_ENTRIES {
            return Err(InvalidLayer::TooManyEntries);
        }
        let inode = NodeIndex::try_from(self.nodes.len()).expect("the entries are limited");
        let is_plain = matches!(kind, LayerNodeKind::File(_)) && member.mode & EXECUTABLE == 0;
        let (mode, modified) = (if is_plain { 0o644 } else { 0o755 }, member.modified);
        let name: Arc<str> = name.into();
        self.by_name.insert((parent, name.clone()), inode);
        self.nodes.push(LayerNode { name, parent, kind, inode, links: 1, mode, modified });
        Ok(inode)
    }

    fn finish(mut self) -> LayerTree {
        let mut entries: Vec<_> = self.by_name.into_iter().collect();
        entries.sort_unstable();
        for ((parent, _), child) in entries {
            if let LayerNodeKind::Directory(children) = &mut self.nodes[parent as usize].kind {
                children.push(child);
            }
        }
        // Most archives have no member for their root.
        let newest = self.nodes.iter().fold(0, |newest, node| node.modified.max(newest));
        self.nodes[LayerTree::ROOT as usize].modified = newest;
        LayerTree { nodes: self.nodes }
    }
}
