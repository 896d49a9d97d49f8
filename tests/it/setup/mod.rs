//! How a node is configured and started: from files, in an image, or inside a program.

pub mod check;
pub mod configs;
mod dev;
mod docker_run;
mod embedded;
mod first_steps;
mod init;
mod init_certificates;
mod odd_settings;
mod odd_surroundings;
mod platforms;
pub mod refused_starts;
mod strimzi;
