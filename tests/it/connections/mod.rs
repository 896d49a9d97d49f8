//! Listeners, requests that are odd or bad, and what one client may cost the others.

mod addresses;
mod bad_input;
mod heavy_clients;
mod inflating_batches;
mod listeners;
mod many_connections;
mod odd_requests;
mod quotas;
mod waiting_requests;
