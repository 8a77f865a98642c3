//! `top`: a live view of all locks in the terminal.
//!
//! `poller` polls Redis, rate-limited by `pace`. `board` keeps the highest-ranking locks, and `screen` draws them.
//! Polling and drawing run in the same task, so they share the board through a `RefCell`.

mod board;
mod pace;
mod poller;
mod screen;

use std::cell::RefCell;
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use leasehold::Session;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{MissedTickBehavior, interval};

use self::board::Board;
use self::poller::Poller;
use self::screen::Screen;
use crate::connect::Connection;
use crate::failure::Failure;
use crate::pattern::Pattern;
use crate::signals::Signals;
use crate::times;

const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args)]
pub(crate) struct Top {
    /// Only names that contain this text, or that match it as a pattern with * and ?
    #[arg(default_value = "", value_parser = OsStringValueParser::new().map(Pattern::from))]
    text: Pattern,
    /// The pause between updates. With many keys, updates slow down to use less than 5 % of the server's time
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = times::parse)]
    every: Duration,
    /// How many locks to show: those with the longest waits, and then those that are held longest
    #[arg(long, value_name = "N", default_value = "200", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    limit: u16,
}

/// Shows the locks until somebody presses `q`.
pub(crate) async fn run(connection: &Connection, top: Top) -> Result<u8, Failure> {
    let session = connection.open_to_read().await?;
    let mut signals = Signals::receive()?;
    let no_terminal =
        |_| Failure::usage("top needs a terminal; `leasehold ls` prints the locks once");
    let mut terminal = ratatui::try_init().map_err(no_terminal)?;
    let shown = show(&mut terminal, &session, &top, &mut signals).await;
    drop(ratatui::try_restore()); // The terminal may be gone.
    shown.map(|()| 0)
}

async fn show(
    terminal: &mut DefaultTerminal,
    session: &Session,
    top: &Top,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let board = RefCell::new(Board::new(top.limit.into()));
    let mut polling = pin!(Poller::new(session, &top.text, &board, top.every).run());
    let mut events = events();
    let mut screen = Screen::default();
    let mut redraw = interval(REDRAW_INTERVAL);
    redraw.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            never = &mut polling => match never {},
            event = events.recv() => if screen.should_quit_after(event) { return Ok(()) },
            received = signals.next() => if received.is_fatal() {
                return Err(Failure::of_signal(received.signal));
            },
            _ = redraw.tick() => if !board.borrow_mut().take_dirty() { continue },
        }
        terminal.draw(|frame| screen.draw(&board.borrow(), frame))?;
    }
}

/// Receives key presses and other events of the terminal. Reading them blocks, so a thread does that until the process
/// exits.
fn events() -> UnboundedReceiver<Event> {
    let (sender, events) = unbounded_channel();
    std::thread::spawn(
        move || while event::read().is_ok_and(|event| sender.send(event).is_ok()) {},
    );
    events
}
