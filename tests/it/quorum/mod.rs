//! The controllers, and what brokers ask of them.

mod founding;
mod roles;
