//! Puts a source back to a cold copy of its disks, as after a failed upgrade. It starts twice from the same
//! state, so it gives out the same leader epochs and producer ids for other records.

use std::path::Path;

use super::super::invariants::Invariants;
use super::super::setup::{Setup, pick};
use super::super::workloads::producers::{COMPACTED, new_value};
use super::sites::{Link, SiteId, Sites};
use crate::isolation::{note, now_ms};
use kavka_io::disk::Disk;
use kavka_io::sim_disk::SimDisk;

/// No application writes this key.
const LASTING_KEY: u8 = 99;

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
    /// Each history begins with a record that no compaction removes. Without one, compaction could leave
    /// nothing by which any client can tell the two apart.
    fn begin_history(&mut self, site: SiteId) {
        for id in self.worlds[site].setup.nodes() {
            self.worlds[site].restart_after(id, 0);
        }
        self.await_recovery();
        self.complete(site, "a lasting record is written", async |mut client| {
            let (mut sequence, record) = (
                client.new_producer().await,
                (Some(LASTING_KEY), Some(new_value())),
            );
            client
                .produce_until_acknowledged(&COMPACTED.partition(0), &mut sequence, &[record])
                .await;
        });
        self.disturb(0);
        self.start_applications(site);
    }

    /// No other fault may be under way. Returns when the copy has met the new history.
    pub fn roll_back(&mut self, link: Link) {
        let (site, nodes) = (link.from, self.worlds[link.from].setup.nodes());
        self.stop_applications();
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
        self.begin_history(site);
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
        self.begin_history(site);
        self.run_for(end_ms + 200 - now_ms());
    }
}
