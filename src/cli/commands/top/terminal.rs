//! Draws frames and handles keys. Frames are loaded on another thread, so that keys keep working
//! while a node is slow to respond.

use std::io::{self, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use console::Style;
use crossterm::event::{self, Event, KeyCode, KeyEvent, KeyModifiers};
use crossterm::style::Print;
use crossterm::terminal::{self, Clear, ClearType};
use crossterm::{cursor, execute, queue};
use faasm_terminal::progress;
use faasm_types::id::CallId;

use super::frame::{LineStyle, TopFrame};
use super::views::{TABS, TopView};
use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};

/// Also the maximum delay before a loaded frame is drawn.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const KEY_HELP: &str = "↑↓ select  Enter open  l log  Esc back  Space pause  q quit";

type LoadedFrame = (TopView, CliResult<TopFrame>);

/// Shows views until the user quits.
pub fn watch(client: ClusterClient, first: TopView, interval: Duration) -> CliResult<()> {
    // Load the first frame before entering raw mode, so that an invalid token or id is reported as
    // usual.
    let frame = first.load(&client, body_size().0)?;
    progress::silence();
    let (requests, request_receiver) = sync_channel::<TopView>(1);
    let (frame_sender, loaded) = sync_channel(1);
    std::thread::spawn(move || {
        request_receiver
            .iter()
            .all(|view| frame_sender.send((view, view.load(&client, body_size().0))).is_ok())
    });
    let mut screen = TopScreen::new(first, 0);
    screen.show(frame);
    RawTerminal::enter()
        .and_then(|_restores| screen.run(&requests, &loaded, interval))
        .map_err(|error| CliError::local(format!("terminal error: {error}")))
}

/// The columns and rows available to a frame, excluding the cursor margin, the tabs and the status
/// line.
fn body_size() -> (usize, usize) {
    let (columns, rows) = terminal::size().ok().filter(|size| size.0 > 0).unwrap_or((80, 24));
    (usize::from(columns).saturating_sub(2), usize::from(rows).saturating_sub(3).max(1))
}

/// The terminal in raw mode, until this is dropped.
struct RawTerminal;

impl RawTerminal {
    fn enter() -> io::Result<Self> {
        terminal::enable_raw_mode()?;
        let restores = Self;
        execute!(io::stdout(), terminal::EnterAlternateScreen, cursor::Hide)?;
        Ok(restores)
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // These fail only if the terminal is gone.
        let _ = execute!(io::stdout(), cursor::Show, terminal::LeaveAlternateScreen);
        let _ = terminal::disable_raw_mode();
    }
}

struct TopScreen {
    view: TopView,
    tab: usize,
    frame: TopFrame,
    /// The error of the last refresh, if it failed.
    error: Option<CliError>,
    cursor: usize,
    /// The first line on the screen.
    top: usize,
    paused: bool,
    next_refresh: Instant,
}

impl TopScreen {
    fn new(view: TopView, tab: usize) -> Self {
        let (frame, next_refresh) = (TopFrame::default(), Instant::now());
        Self { view, tab, frame, error: None, cursor: 0, top: 0, paused: false, next_refresh }
    }

    fn run(
        &mut self,
        requests: &SyncSender<TopView>,
        loaded: &Receiver<LoadedFrame>,
        interval: Duration,
    ) -> io::Result<()> {
        let mut loading = false;
        self.draw()?;
        loop {
            if !loading && !self.paused && Instant::now() >= self.next_refresh {
                loading = requests.try_send(self.view).is_ok();
            }
            if let Ok((view, frame)) = loaded.try_recv() {
                loading = false;
                if view == self.view {
                    self.error = frame.map(|frame| self.show(frame)).err();
                    self.next_refresh = Instant::now() + interval;
                    self.draw()?;
                }
            }
            if event::poll(POLL_INTERVAL)? {
                match event::read()? {
                    Event::Key(key) if is_quit_key(key) => return Ok(()),
                    Event::Key(key) => self.handle_key(key.code),
                    _ => {}
                }
                self.draw()?;
            }
        }
    }

    fn selected_call(&self) -> Option<CallId> {
        self.frame.lines.get(self.cursor)?.call
    }

    /// Replaces the frame. The cursor starts at the first call and stays on the selected call; at
    /// the end of a log, it follows new lines.
    fn show(&mut self, frame: TopFrame) {
        let mut calls = frame.lines.iter().map(|line| line.call);
        let found = match (self.view, self.selected_call()) {
            (TopView::Log(_), _) if self.cursor + 1 >= self.frame.lines.len() => Some(usize::MAX),
            _ if self.frame.lines.is_empty() => calls.position(|call| call.is_some()),
            (_, Some(selected)) => calls.position(|call| call == Some(selected)),
            _ => None,
        };
        self.frame = frame;
        self.move_to(found.unwrap_or(self.cursor));
    }

    fn move_to(&mut self, line: usize) {
        self.cursor = line.min(self.frame.lines.len().saturating_sub(1));
    }

    fn open_tab(&mut self, tab: usize) {
        let tab = tab % TABS.len();
        *self = Self::new(TABS[tab].0, tab);
    }

    fn handle_key(&mut self, key: KeyCode) {
        use KeyCode::Char;
        let page = body_size().1;
        match (key, self.selected_call()) {
            (Char(digit @ '1'..='5'), _) => self.open_tab(digit as usize - '1' as usize),
            (KeyCode::Tab | KeyCode::Right, _) => self.open_tab(self.tab + 1),
            (KeyCode::BackTab | KeyCode::Left, _) => self.open_tab(self.tab + TABS.len() - 1),
            (KeyCode::Esc | KeyCode::Backspace, _) => self.open_tab(self.tab),
            (KeyCode::Down | Char('j'), _) => self.move_to(self.cursor + 1),
            (KeyCode::Up | Char('k'), _) => self.move_to(self.cursor.saturating_sub(1)),
            (KeyCode::PageDown, _) => self.move_to(self.cursor + page),
            (KeyCode::PageUp, _) => self.move_to(self.cursor.saturating_sub(page)),
            (KeyCode::Home, _) => self.move_to(0),
            (KeyCode::End, _) => self.move_to(usize::MAX),
            (KeyCode::Enter, Some(call)) => *self = Self::new(TopView::Call(call), self.tab),
            (Char('l'), Some(call)) => *self = Self::new(TopView::Log(call), self.tab),
            (Char(' '), _) => self.paused = !self.paused,
            _ => {}
        }
    }

    fn draw(&mut self) -> io::Result<()> {
        let (width, height) = body_size();
        self.top = self.top.clamp((self.cursor + 1).saturating_sub(height), self.cursor);
        let tabs = TABS.iter().enumerate().map(|(at, (_, name))| match at == self.tab {
            true => console::style(format!("[{} {name}]", at + 1)).reverse().to_string(),
            false => format!(" {} {name} ", at + 1),
        });
        let mut rows = vec![tabs.collect::<Vec<_>>().join(" "), String::new()];
        for (at, line) in self.frame.lines.iter().enumerate().skip(self.top).take(height) {
            let mark = if at == self.cursor { '>' } else { ' ' };
            rows.push(format!("{mark} {}", terminal_style(line.style).apply_to(&line.text)));
        }
        rows.resize(height + 2, String::new());
        let last = match &self.error {
            Some(error) => console::style(error.to_string().replace(char::is_control, " ")).red(),
            None if self.paused => {
                console::style("Paused; press Space to resume".to_owned()).yellow()
            }
            None => console::style(KEY_HELP.to_owned()).dim(),
        };
        rows.push(last.to_string());
        // A single write avoids flicker.
        let mut bytes = Vec::new();
        for (row, text) in (0..=u16::MAX).zip(&rows) {
            let text = console::truncate_str(text, width + 2, "");
            queue!(bytes, cursor::MoveTo(0, row), Clear(ClearType::CurrentLine), Print(text))?;
        }
        let mut stdout = io::stdout().lock();
        stdout.write_all(&bytes).and_then(|()| stdout.flush())
    }
}

fn is_quit_key(key: KeyEvent) -> bool {
    let control = key.modifiers.contains(KeyModifiers::CONTROL);
    key.code == KeyCode::Char('q') || (control && matches!(key.code, KeyCode::Char('c' | 'd')))
}

fn terminal_style(line_style: LineStyle) -> Style {
    match line_style {
        LineStyle::Plain => Style::new(),
        LineStyle::Heading => Style::new().bold(),
        LineStyle::Active => Style::new().cyan(),
        LineStyle::Failed => Style::new().red(),
    }
}
