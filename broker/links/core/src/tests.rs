//! Two coordinators with modelled brokers, 150 ms apart. Site 0 begins as the source, and site 1 as the mirror.

mod altering;
mod copying;
mod deleting;
mod golden;
mod inventory;
mod partial_cuts;
mod recovery;
mod reports;
mod resyncing;
mod short_copies;
mod site;
mod storing;
mod suspending;
mod switching;
mod trimming;
mod users;
mod world;
