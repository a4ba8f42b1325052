//! Tests of TLS that need its private parts: certificates that are refused at start, short deadlines, reasons of refusals.

mod certificates;
mod expiry;
mod issuing;
mod kinds;
mod matrix;
mod scenarios;
mod setup;
