//! Puts a source back to a cold copy of its disks, as after a failed upgrade. It starts twice from the same
//! state, so it gives out the same leader epochs and producer ids for other records.

use std::path::Path;

use super::super::invariants::Invariants;
use super::super::setup::{Setup, pick};
use super::sites::{Link, SiteId, Sites};
use crate::isolation::{note, now_ms};
use kavka_io::disk::Disk;
use kavka_io::sim_disk::SimDisk;

fn copy_of(disk: &SimDisk) -> SimDisk {
    let (copy, mut folders) = (SimDisk::new(), vec![Path::new("/").to_owned()]);
    while let Some(folder) = folders.pop() {
        copy.create_dir_all(&folder).unwrap();
        for (name, is_folder) in disk.list(&folder).unwrap() {
            let path = folder.join(name);
            match is_folder {
                true => folders.push(path),
                false => copy.replace(&path, &disk.read(&path).unwrap()).unwrap(),
            }
        }
    }
    copy.write_back();
    copy
}

impl Sites {
    fn start_nodes(&mut self, site: SiteId) {
        for id in self.worlds[site].setup.nodes() {
            self.worlds[site].restart_after(id, 0);
        }
        self.await_recovery();
    }

    /// No other fault may be under way. Returns when the copy has met the new history.
    pub fn roll_back(&mut self, link: Link) {
        let (site, nodes) = (link.from, self.worlds[link.from].setup.nodes());
        for &id in &nodes {
            self.disturb(0);
            self.worlds[site].stop(id);
            self.run_until("a node has stopped", |it| {
                it.worlds[site].machines[&id].node.is_none()
            });
        }
        let disks = Vec::from_iter(
            nodes
                .iter()
                .map(|id| copy_of(&self.worlds[site].machines[id].disk)),
        );
        let copied_ms = now_ms();
        self.start_nodes(site);
        self.disturb(0);
        self.run_for(fastrand::i64(200..600));
        self.stop_applications();

        note(format_args!(
            "site {site} is put back to its state at {copied_ms} ms"
        ));
        let world = &mut self.worlds[site];
        for (id, disk) in nodes.into_iter().zip(disks) {
            world.kill(id);
            world.machine(id).disk = disk;
        }
        // The invariants of a cluster cannot go back, so they begin anew, as those of one that has lost
        // records.
        let lossy = Setup {
            has_unclean_elections: true,
            ..(*world.setup).clone()
        };
        world
            .invariants
            .replace(Invariants::new(&lossy, world.bucket.clone()));
        self.judge.roll_back(site, copied_ms);
        // Only a copy that comes late finds logs that are as long as before.
        let end_ms = self.disturb(pick(&[0, 1200, 1200, 1200]));
        self.faults.no_start_until_ms = end_ms;
        for host in link.copier_hosts() {
            match self.programs.get_mut(&host) {
                Some((guest, _)) if fastrand::bool() => guest.paused_until_ms = end_ms,
                _ => drop(self.end_program(host)),
            }
        }
        self.start_nodes(site);
        self.disturb(0);
        self.start_applications(site);
        self.run_for(end_ms + 200 - now_ms());
    }
}
