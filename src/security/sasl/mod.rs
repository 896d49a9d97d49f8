//! SASL: the mechanisms by which clients and other nodes log in. `mechanism` says what each must provide.

pub mod mechanism;
