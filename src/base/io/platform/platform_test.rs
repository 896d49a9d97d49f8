use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use super::*;

#[test]
fn syncfs_is_trusted_only_on_known_file_systems_of_a_recent_kernel() {
    let (ext4, xfs, btrfs) = (0xef53, 0x5846_5342, 0x9123_683e);
    let (fuse, nine_p, nfs, overlay, zfs) = (0x6573_5546, 0x0102_1997, 0x6969, 0x794c_7630, 0x2fc1_2fc1);
    for file_system in [ext4, xfs, btrfs] {
        assert!(linux::is_syncfs_trusted("5.8.0", file_system));
        assert!(linux::is_syncfs_trusted("6.1.0-18-arm64", file_system));
        assert!(!linux::is_syncfs_trusted("4.18.0-553.el8_10.x86_64", file_system));
        assert!(!linux::is_syncfs_trusted("unknown", file_system));
    }
    for file_system in [fuse, nine_p, nfs, overlay, zfs] {
        assert!(!linux::is_syncfs_trusted(
            "6.6.87.2-microsoft-standard-WSL2",
            file_system
        ));
    }
}

#[test]
fn file_in_memory_never_waits_but_one_that_refuses_the_question_may() {
    let in_memory = File::open(linux::file_in_memory("test").unwrap()).unwrap();
    assert!(linux::foretells_waits(&in_memory));
    assert!(!linux::foretells_waits(
        &File::open("/proc/self/cmdline").unwrap()
    ));
}

#[test]
fn memory_is_what_the_kernel_reports() {
    let report = linux::read_proc("meminfo").unwrap();
    let kibibytes: u64 = report.split_whitespace().nth(1).unwrap().parse().unwrap();
    // A container's files may show less than the machine has.
    assert!(memory_bytes().unwrap() >= kibibytes * 1024 * 99 / 100);
}

#[tokio::test]
async fn portable_form_sees_the_end_behind_unread_bytes() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (tcp, _) = listener.accept().await.unwrap();
    assert!(!portable::has_peer_closed(&tcp));
    peer.write_all(b"unread").await.unwrap();
    tcp.readable().await.unwrap();
    assert!(!portable::has_peer_closed(&tcp));
    let short_wait = tokio::time::timeout(Duration::from_millis(50), portable::peer_closed(&tcp));
    assert!(short_wait.await.is_err());

    drop(peer);
    portable::peer_closed(&tcp).await;
    assert!(portable::has_peer_closed(&tcp));
}

#[test]
fn line_of_ps_is_not_cut_at_a_space_in_a_folder_name() {
    let folder = tempfile::tempdir().unwrap();
    let line = format!("  17 {}/kavka copy/kavka topics", folder.path().display());
    let is_wanted = |program: &std::path::Path| program.ends_with("kavka");
    assert!(portable::listed_process(&line, &is_wanted).is_none());
    let found = portable::listed_process("  18 ./kavka a.properties", &is_wanted).unwrap();
    assert_eq!(found.pid.as_raw_pid(), 18);
    assert_eq!(found.command_line, ["./kavka", "a.properties"]);
}
