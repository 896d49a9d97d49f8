//! Brokers that the caller runs, and into which the caller injects the faults.

use std::{io, thread};

use anyhow::Result;

use super::recorder::Recorder;
use super::{Settings, Target};

pub struct ExternalBrokers {
    pub bootstrap: String,
    /// If true, the load runs until stdin closes, and each line of stdin names a step that begins.
    pub follows_stdin: bool,
}

impl Target for ExternalBrokers {
    fn bootstrap(&self) -> String {
        self.bootstrap.clone()
    }

    fn run_under_load(&mut self, recorder: &Recorder, settings: &Settings) -> Result<()> {
        if !self.follows_stdin {
            thread::sleep(settings.duration);
            return Ok(());
        }
        for line in io::stdin().lines() {
            recorder.event(line?);
        }
        Ok(())
    }
}
