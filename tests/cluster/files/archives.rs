//! `?unpack` against GNU tar: both unpack the same archive over the same files, and must end with the same tree.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use faasm::api::files::{FileView, FilesView};
use faasm::api::times::format_timestamp;
use faasm::wire::jobs::bundle;
use faasm_testkit::processes::Processes;

use super::shell;

/// Makes `d`, with every kind of entry that all formats can hold.
const PLAIN: &str = "mkdir -p d/sub d/empty; echo one > d/a; seq 30000 > d/sub/big; : > d/none
    ln d/a d/sub/hard; ln -s ../a d/sub/soft; chmod 751 d/a; chmod 700 d/sub
    find d -exec touch -h -d '2001-02-03 04:05:06.789' {} +";
/// Adds names and a link target of more than 100 bytes.
const LONG: &str = r#"n=$(printf 'ä%.0s' {1..60}); mkdir -p d/$n/$n; echo x > d/$n/$n/$n$'\n'x
    ln -s $n/$n d/to; ln d/$n/$n/$n$'\n'x d/zz"#;
/// Makes `d` with sparse files: 40 regions, a hole at each end, and only a hole.
const SPARSE: &str = "mkdir d; for i in {1..40}; do
    echo $i | dd of=d/many bs=1 seek=$((i * 65536)) conv=notrunc status=none; done
    cp d/many d/tail; truncate -s 4M d/tail; truncate -s 1M d/hole; echo last > d/z";

/// What the comparison knows of an entry.
#[derive(Debug, PartialEq)]
struct Entry {
    kind: String,
    mode: String,
    /// Only if it was set explicitly.
    modified: Option<String>,
    content: u64,
    /// The first name of the same file.
    first_name: String,
}

#[derive(Default)]
struct Tree {
    entries: BTreeMap<String, Entry>,
    first_names: BTreeMap<String, String>,
}

impl Tree {
    /// Entries must be added in the same order in both trees.
    fn add(&mut self, path: &str, view: FileView, content: &[u8]) {
        let id = view.etag.unwrap_or_else(|| path.to_owned());
        let first_name = self.first_names.entry(id).or_insert_with(|| path.to_owned()).clone();
        let modified = Some(view.modified).filter(|time| time.as_str() < "2020");
        let (kind, mode, content) = (view.kind, view.mode, xxhash_rust::xxh3::xxh3_64(content));
        self.entries.insert(path.to_owned(), Entry { kind, mode, modified, content, first_name });
    }

    fn add_local(&mut self, root: &Path, dir: &str) {
        let names = std::fs::read_dir(format!("{}{dir}", root.display())).unwrap();
        let mut entries: Vec<_> = names.map(Result::unwrap).collect();
        entries.sort_by_key(std::fs::DirEntry::file_name);
        for entry in entries {
            let (name, about) =
                (entry.file_name().into_string().unwrap(), entry.metadata().unwrap());
            let (kind, content) = match entry.path().read_link() {
                Ok(target) => ("link", target.into_os_string().into_encoded_bytes()),
                Err(_) if about.is_dir() => ("folder", Vec::new()),
                Err(_) => ("file", std::fs::read(entry.path()).unwrap()),
            };
            let nanos = u64::try_from(about.mtime() * 1_000_000_000 + about.mtime_nsec());
            let path = format!("{dir}/{name}");
            let view = FileView {
                name,
                kind: kind.to_owned(),
                size: about.size(),
                mode: format!("{:04o}", about.mode() & 0o7777),
                modified: format_timestamp(nanos.unwrap_or(0)),
                target: None,
                etag: about.is_file().then(|| about.ino().to_string()),
            };
            self.add(&path, view, &content);
            if about.is_dir() {
                self.add_local(root, &path);
            }
        }
    }

    fn add_remote(&mut self, cluster: &Processes, root: &str, dir: &str) {
        let get = |path: &str| {
            let encode = |byte: u8| if byte == b'/' { "/".into() } else { format!("%{byte:02x}") };
            let path: String = path.bytes().map(encode).collect();
            cluster.request(1, &format!("GET /v1/files/alice/{root}{path}"), b"")
        };
        for view in get(dir).json::<FilesView>().files {
            let (path, is_directory) = (format!("{dir}/{}", view.name), view.is_directory());
            let content = match &view.target {
                Some(target) => target.clone().into_bytes(),
                None if is_directory => Vec::new(),
                None => get(&path).body,
            };
            self.add(&path, view, &content);
            if is_directory {
                self.add_remote(cluster, root, &path);
            }
        }
    }
}

/// Runs cases. Each script writes the archive `a`, and may fill `out`, into which it is unpacked.
struct Comparison {
    cluster: Processes,
    cases: usize,
    failures: Vec<String>,
}

impl Comparison {
    fn new() -> Self {
        Self { cluster: Processes::up(1), cases: 0, failures: Vec::new() }
    }

    fn is_unpacked(&mut self, name: &str, script: &str) {
        self.run(name, script, None);
    }

    /// The error must contain this text, and the tree must be unchanged.
    fn is_rejected(&mut self, text: &str, script: &str) {
        self.run(text, script, Some(text));
    }

    fn run(&mut self, name: &str, script: &str, error: Option<&str>) {
        self.cases += 1;
        let (dir, root) = (tempfile::tempdir().unwrap(), format!("case{}", self.cases));
        shell(dir.path(), &format!("mkdir out\n{script}\ntar -cf before --format=pax -C out ."));
        let unpack = |file: &str| {
            let archive = std::fs::read(dir.path().join(file)).unwrap();
            self.cluster.request(1, &format!("PUT /v1/files/alice/{root}?unpack&parents"), &archive)
        };
        assert_eq!(unpack("before").status, 200);
        let response = unpack("a");
        let is_expected = match error {
            Some(text) => (400..500).contains(&response.status) && response.text().contains(text),
            None => response.status == 200,
        };
        if error.is_none() {
            shell(dir.path(), "tar -xpf a -C out");
        }
        let (mut expected, mut found) = (Tree::default(), Tree::default());
        expected.add_local(&dir.path().join("out"), "");
        found.add_remote(&self.cluster, &root, "");
        let (expected, found) = (expected.entries, found.entries);
        let differs = |path: &&String| expected.get(*path) != found.get(*path);
        if let Some(path) = expected.keys().chain(found.keys()).find(differs) {
            let (expected, found) = (expected.get(path), found.get(path));
            self.failures.push(format!("{name}: {path} is {found:?}, expected {expected:?}"));
        }
        if !is_expected {
            self.failures.push(format!("{name}: {} {}", response.status, response.text()));
        }
    }

    fn finish(self) {
        assert!(self.failures.is_empty(), "{}", self.failures.join("\n"));
    }
}

#[test]
fn all_formats_are_unpacked_as_by_gnu_tar() {
    let mut test = Comparison::new();
    for format in ["v7", "ustar"] {
        test.is_unpacked(format, &format!("{PLAIN}; tar -cf a --format={format} d"));
    }
    for format in ["gnu", "oldgnu", "pax"] {
        test.is_unpacked(format, &format!("{PLAIN}; {LONG}; tar -cf a --format={format} d"));
    }
    test.is_unpacked(
        "ustar prefix",
        "n=$(printf 'x%.0s' {1..90}); mkdir $n; echo x > $n/$n; tar -cf a --format=ustar $n",
    );
    for options in
        ["--format=gnu", "--sparse-version=0.0", "--sparse-version=0.1", "--sparse-version=1.0"]
    {
        let pax = if options.contains("version") { "--format=pax" } else { "" };
        let script =
            format!("{SPARSE}; tar -cSf a {pax} {options} d; test $(stat -c %s a) -lt 2000000");
        test.is_unpacked(options, &script);
    }
    for format in ["gnu", "pax"] {
        let script = format!("echo x > f; touch -d '1960-01-01' f; tar -cf a --format={format} f");
        test.is_unpacked("before 1970", &script);
    }
    for mode in ["'w'", "'w:gz'", "'w', format=tarfile.GNU_FORMAT"] {
        let python =
            format!("import tarfile; t = tarfile.open('a', {mode}); t.add('d'); t.close()");
        test.is_unpacked(mode, &format!("{PLAIN}; {LONG}; python3 -c \"{python}\""));
    }
    let git = "git init -q; git add d; git -c user.name=t -c user.email=t@t commit -qm t";
    test.is_unpacked("git", &format!("{PLAIN}; {LONG}; {git}; git archive HEAD > a"));
    for (name, command) in [
        ("gzip", "tar -czf a d"),
        ("gzip members", "tar -cf t d; (head -c 9999 t | gzip; tail -c +10000 t | gzip) > a"),
        ("gzip padding", "(tar -cz d; head -c 999 /dev/zero) > a"),
        ("dot", "tar -cf a -C d ."),
        ("absolute", "tar -cPf a --transform 's,^d,//d,S' d"),
        ("label", "tar -cf a -V label d"),
        ("incremental", "tar -cf a -g snapshot d"),
        ("global time", "tar -cf a --format=pax --mtime=@5 --pax-option=mtime=77 d"),
        ("nothing", "tar -cf a -T /dev/null"),
    ] {
        test.is_unpacked(name, &format!("{PLAIN}; {command}"));
    }
    test.finish();
}

#[test]
fn members_replace_entries_as_in_gnu_tar() {
    let mut test = Comparison::new();
    test.is_unpacked("listed twice", &format!("{PLAIN}; find d | tar -cf a -T -"));
    test.is_unpacked("again", &format!("{PLAIN}; cp -a d out; find d | tar -cf a -T -"));
    let kinds = ["echo $RANDOM > x", "mkdir x", "ln -s t x", "ln f x"];
    for (old, new) in kinds.iter().flat_map(|old| kinds.map(|new| (old, new))) {
        let make = |dir, kind| format!("mkdir -p {dir}/t; (cd {dir}; echo $RANDOM > f; {kind})");
        let (name, second) = (format!("{new} over {old}"), make("new", new));
        let script = format!("{}; {second}; tar -cf a -C new f x", make("out", old));
        test.is_unpacked(&name, &script);
        let script =
            format!("{}; {second}; tar -cf a -C old f t x; tar -rf a -C new f x", make("old", old));
        test.is_unpacked(&format!("{name} in one archive"), &script);
    }
    for (name, script) in [
        ("replaced target", "echo 1 > f; ln f g; tar -cf a f g; rm f; echo 2 > f; tar -rf a f"),
        (
            "existing target",
            "echo 1 > f; ln f g; tar -cf a f g; tar --delete -f a f; echo 2 > out/f",
        ),
        ("existing link", "mkdir out/t l; ln -s t out/l; echo 1 > l/f; tar -cf a l/f"),
        ("kept link", "mkdir out/t l; ln -s t out/l; echo 1 > l/f; tar -cf a l/."),
        ("new link", "mkdir t; ln -s t l; tar -cf a t l; echo 1 > l/f; tar -rf a l/f"),
    ] {
        test.is_unpacked(name, script);
    }
    test.finish();
}

#[test]
fn a_rejected_archive_changes_nothing() {
    let mut test = Comparison::new();
    for (error, script) in [
        ("truncated", "truncate -s 100000 a"),
        ("end-of-archive", "tar -b1 -cf a d; truncate -s -1024 a"),
        ("damaged", "tar -b1 -cf a d; truncate -s -1024 a; seq 1000 >> a"),
        ("gzip", "gzip < a > z; head -c -3 z > a"),
        ("checksum", "gzip < a > z; (head -c -8 z; printf 1234; tail -c 4 z) > a"),
        ("xz", "xz < a > z; mv z a"),
        ("bzip2", "(printf BZh91AY; cat a) > z; mv z a"),
        ("zstd", r"printf '\x28\xb5\x2f\xfd\0' > a"),
        ("UTF-8", r"touch $'\xff'; tar -rf a $'\xff'"),
        ("`..`", "touch f; tar -rPf a --transform 's,^f,d/../../f,' f"),
        ("only files", "mkfifo p; tar -rf a p"),
        ("255", "touch f; tar -rf a --transform s,f,$(printf 'x%.0s' {1..256}), f"),
        ("4,096", "touch f; tar -rf a --transform s,f,$(printf 'x/%.0s' {1..5000})f, f"),
        ("4,096", "ln -s t l; tar -rf a --transform s,t,$(printf 'x%.0s' {1..4097}), l"),
        ("not empty", "mkdir -p out/f/g; touch f; tar -rf a f"),
        ("not a directory", "mkdir f; touch f/g out/f; tar -rf a f/g"),
        ("not a directory", "ln -s .. l; tar -rf a l; rm l; mkdir l; touch l/f; tar -rf a l/f"),
        ("does not exist", "touch f; ln f g; tar -rf a f g; tar --delete -f a f"),
    ] {
        let start = "mkdir out/d; echo kept > out/d/a; tar -cf a d";
        test.is_rejected(error, &format!("{PLAIN}; {start}; {script}"));
    }
    test.finish();
}

#[test]
fn gnu_tar_unpacks_a_packed_directory() {
    let (cluster, dir) = (Processes::up(1), tempfile::tempdir().unwrap());
    let url = format!("{}/v1/files/alice", cluster.base(1));
    let script = format!(
        "{PLAIN}; {LONG}; rm d/zz d/sub/hard; tar -c --format=pax d | curl -fsS -T - '{url}?unpack'
        mkdir out; curl -fsS '{url}/d?pack' | tar -xp -C out"
    );
    shell(dir.path(), &script);
    assert_eq!(super::listed(&dir.path().join("out")), super::listed(&dir.path().join("d")));
}

#[test]
fn the_files_of_a_job_are_read_from_what_gnu_tar_writes() {
    let dir = tempfile::tempdir().unwrap();
    let script = "echo 1 > d/twice; ln d/z d/hard; find d | tar -cS --format=pax -f t -T -
        echo 2 > d/twice; tar -rf t d/twice; (echo faasm-files 1; cat t) > a";
    shell(dir.path(), &format!("{SPARSE}; echo x > d/$(printf 'x%.0s' {{1..200}}); {script}"));
    let files = bundle::files(&std::fs::read(dir.path().join("a")).unwrap().into()).unwrap();
    let files: Vec<_> = files.into_iter().filter(|(path, _)| !path.ends_with('/')).collect();
    assert_eq!(files.len(), dir.path().join("d").read_dir().unwrap().count());
    for (path, content) in files {
        assert!(content == std::fs::read(dir.path().join(&path)).unwrap(), "{path}");
    }
}
