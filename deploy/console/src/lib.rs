//! `seawall console`: a web server that is an ordinary client of a cluster. It serves the pages in `pages/`, and the JSON API that
//! `types/` declares. It has no rights of its own: every request to the cluster is made as the person who has logged in.
//!
//! A request passes `listener` and `guard`, and reaches a handler in `api`. The extractor in `user` gives the handler that person's
//! `observe::Observer`, which has the connections and everything that was fetched with them. `views` turns that into answers.
//! `records` is the record browser, `listings` has the smaller pages, and `actions` has everything that changes the cluster.

mod actions;
mod api;
mod assets;
mod cache;
mod command;
mod error;
mod extract;
mod guard;
pub mod limits;
mod listener;
mod listings;
mod logins;
mod observe;
mod records;
mod sessions;
mod state;
mod throttle;
mod user;
mod views;

pub use command::{ANNOUNCEMENT, ConsoleArgs, run};
