//! Starts the interpreter as native processes, as calls or as an MPI job, and talks to its threads.
//!
//! Operations and barriers travel over loopback connections to the test, so they never touch the
//! files or the state that are being tested.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use faasm_testkit::client::agent;
use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;

use super::op::{Actor, Op};

const SOURCE: &str = "threads/file_ops";
/// How long a response may take. It outlasts the retries of a node whose replicas are down.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(150);
/// Stands for the response of a thread that has died or hangs.
pub const NO_RESPONSE: &str = "no-answer";

/// Where the processes of a program run.
#[derive(Debug, Clone)]
pub struct Layout {
    /// The node of each process, in ascending order.
    pub nodes: Vec<usize>,
    /// Threads in each process.
    pub threads: usize,
    /// The processes are the ranks of a job and use its tree, instead of calls in the user's tree.
    pub is_job: bool,
}

impl Layout {
    pub fn actors(&self) -> Vec<Actor> {
        let threads = |process| (0..self.threads).map(move |thread| Actor { process, thread });
        (0..self.nodes.len()).flat_map(threads).collect()
    }
}

/// The output of a call that returned 0, or what went wrong.
pub type Exit = Result<Vec<u8>, String>;

/// Starts sessions, one at a time, as one user.
pub struct Launcher<'a> {
    pub cluster: &'a Processes,
    pub user: String,
    listener: TcpListener,
}

impl<'a> Launcher<'a> {
    /// Uploads the interpreter, and allows it to connect to this launcher only.
    pub fn new(cluster: &'a Processes, user: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port should be free");
        listener.set_nonblocking(true).expect("the listener should become non-blocking");
        let rule = format!("{}/tcp", listener.local_addr().expect("the listener is bound"));
        let module = guest(SOURCE);
        let module = module.to_str().expect("the path should be UTF-8");
        let name = format!("{user}/file_ops");
        cluster.run_ok(&["upload", &name, module, "--net", &rule, "--threads", "3"]);
        Self { cluster, user, listener }
    }

    /// Starts processes on this machine that work in `directory`.
    pub fn native(&self, layout: &Layout, directory: &Path) -> Session {
        let id = rand::random();
        let start = |process: usize| {
            let mut command = Command::new(native_interpreter());
            command.args(self.arguments(id, &process.to_string(), layout)).arg(directory);
            std::thread::spawn(move || match command.output() {
                Ok(output) if output.status.success() => Ok(output.stdout),
                failure => Err(format!("{failure:?}")),
            })
        };
        let runs = (0..layout.nodes.len()).map(start).collect();
        self.accept(id, layout, runs).expect("the native interpreter should start")
    }

    /// Starts calls or a job that work in `/directory`.
    pub fn guests(&self, layout: &Layout, directory: &str) -> Result<Session, String> {
        let id = rand::random();
        let start = |node: usize, process: &str, placement: String| {
            let (base, user) = (self.cluster.base(node), &self.user);
            let arguments = self.arguments(id, process, layout).join("&arg=");
            let query = format!("{placement}&arg={arguments}&arg=/{directory}");
            let url = format!("{base}/v1/functions/{user}/file_ops/invoke?{query}");
            std::thread::spawn(move || invoke(&url))
        };
        let runs = if layout.is_job {
            let hosts = layout.nodes.chunk_by(|a, b| a == b);
            let hosts: Vec<_> = hosts.map(|same| format!("n{}:{}", same[0], same.len())).collect();
            let placement = format!("mpi={}&hosts={}", layout.nodes.len(), hosts.join(","));
            vec![start(layout.nodes[0], "rank", placement)]
        } else {
            let call = |(process, node): (usize, &usize)| {
                start(*node, &process.to_string(), format!("node=n{node}"))
            };
            layout.nodes.iter().enumerate().map(call).collect()
        };
        self.accept(id, layout, runs)
    }

    fn arguments(&self, id: u64, process: &str, layout: &Layout) -> [String; 4] {
        let port = self.listener.local_addr().expect("the listener is bound").port();
        [port.to_string(), id.to_string(), process.to_owned(), layout.threads.to_string()]
    }

    fn accept(
        &self,
        id: u64,
        layout: &Layout,
        mut runs: Vec<JoinHandle<Exit>>,
    ) -> Result<Session, String> {
        let (mut threads, deadline) = (BTreeMap::new(), Instant::now() + RESPONSE_TIMEOUT);
        while threads.len() < layout.nodes.len() * layout.threads {
            if let Some(ended) = runs.iter().position(JoinHandle::is_finished) {
                return Err(format!("a process did not start: {:?}", join(runs.remove(ended))));
            }
            assert!(Instant::now() < deadline, "the interpreter's threads did not connect");
            let Ok((stream, _)) = self.listener.accept() else {
                std::thread::sleep(Duration::from_millis(1));
                continue;
            };
            stream.set_nodelay(true).expect("the socket option should be accepted");
            stream
                .set_read_timeout(Some(RESPONSE_TIMEOUT))
                .expect("the timeout should be accepted");
            let mut stream = BufReader::new(stream);
            let hello = read_response(&mut stream).unwrap_or_default();
            // Threads of a session that failed to start may still connect.
            if let Some(actor) = hello.strip_prefix(&format!("{id} ")) {
                let (process, thread) = actor.split_once(' ').expect("a process and a thread");
                let number = |text: &str| text.parse().expect("a number");
                threads.insert(Actor { process: number(process), thread: number(thread) }, stream);
            }
        }
        Ok(Session { threads, runs })
    }
}

/// Running processes. Dropping the session disconnects them, which makes them exit.
pub struct Session {
    threads: BTreeMap<Actor, BufReader<TcpStream>>,
    runs: Vec<JoinHandle<Exit>>,
}

impl Session {
    /// Runs a phase: all actors work at once, each in order. Returns a response for each operation.
    pub fn run<'a>(&mut self, ops: impl IntoIterator<Item = (Actor, &'a Op)>) -> Vec<String> {
        let (mut batches, mut order) = (BTreeMap::<Actor, String>::new(), Vec::new());
        for (actor, op) in ops {
            writeln!(batches.entry(actor).or_default(), "{op}").expect("a string can grow");
            order.push(actor);
        }
        for (actor, batch) in batches {
            self.send(actor, &batch);
        }
        let response = |actor| {
            self.threads.get_mut(&actor).and_then(read_response).unwrap_or_else(|| {
                self.threads.remove(&actor);
                NO_RESPONSE.to_owned()
            })
        };
        order.into_iter().map(response).collect()
    }

    pub fn request(&mut self, actor: Actor, op: &Op) -> String {
        self.run([(actor, op)]).remove(0)
    }

    /// Makes all processes exit without closing their files. Returns how each call or job ended.
    pub fn exit(mut self) -> Vec<Exit> {
        let mains: Vec<_> = self.threads.keys().filter(|at| at.thread == 0).copied().collect();
        for actor in mains {
            self.send(actor, "exit\n");
        }
        self.runs.drain(..).map(join).collect()
    }

    fn send(&mut self, actor: Actor, text: &str) {
        let stream = self.threads.get_mut(&actor);
        if stream.is_some_and(|stream| stream.get_mut().write_all(text.as_bytes()).is_err()) {
            self.threads.remove(&actor);
        }
    }
}

fn read_response(stream: &mut BufReader<TcpStream>) -> Option<String> {
    let mut line = String::new();
    stream.read_line(&mut line).ok()?;
    line.strip_suffix('\n').map(str::to_owned)
}

fn join(run: JoinHandle<Exit>) -> Exit {
    run.join().expect("waiting for a process should not panic")
}

fn invoke(url: &str) -> Exit {
    let request = agent().post(url).config().timeout_global(Some(2 * RESPONSE_TIMEOUT)).build();
    let (head, mut body) = request.send_empty().map_err(|error| error.to_string())?.into_parts();
    let body =
        body.with_config().limit(1 << 30).read_to_vec().map_err(|error| error.to_string())?;
    match head.headers.get("faasm-result") {
        Some(result) if result.as_bytes() == b"0" => Ok(body),
        Some(result) => Err(format!("result {result:?}")),
        None => Err(format!("{}: {}", head.status, String::from_utf8_lossy(&body))),
    }
}

/// The interpreter for this machine, compiled once for each run of the tests.
fn native_interpreter() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| {
        let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("file_ops");
        // Another test process may be running the program, so replace it atomically.
        let partial = program.with_extension(std::process::id().to_string());
        let source = format!("{}/tests/guests/{SOURCE}.c", env!("CARGO_MANIFEST_DIR"));
        let mut gcc = Command::new("gcc");
        gcc.args(["-O1", "-Wall", "-Wextra", "-Werror", "-pthread", &source, "-o"]).arg(&partial);
        let output = gcc.output().expect("gcc should start");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        std::fs::rename(&partial, &program).expect("the program should move into place");
        program
    })
}
