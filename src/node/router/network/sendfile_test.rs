use std::sync::Arc;

use bytes::Bytes;
use tokio::io::AsyncReadExt;

use super::*;
use crate::cold_read::COPY_BYTES;
use kavka_io::disk::{Disk, DiskFile, OpenMode, SystemDisk};

#[test]
fn small_answer_is_gathered_if_all_of_its_records_are_at_hand() {
    let directory = tempfile::tempdir().unwrap();
    let file = SystemDisk::new()
        .open(&directory.path().join("f"), OpenMode::Create)
        .unwrap();
    file.write_all_at(&[b'r'; 2 * GATHERED_MAX], 0).unwrap();
    let records = |position: usize, length: usize| {
        ResponsePart::File(FileSlice {
            file: Arc::clone(&file),
            position: position as u64,
            length,
            guard: Default::default(),
        })
    };
    let bytes = |bytes: &'static [u8]| ResponsePart::Bytes(Bytes::from_static(bytes));
    // Some file systems cannot say it.
    if file.read_cached(&mut [0], 0) {
        let answer = [bytes(b"head"), records(1, 3), bytes(b"-"), records(0, 2)];
        // The thread's buffer still holds a longer answer.
        GATHERING.set(vec![b'x'; 100]);
        let (buffer, length) = gathered(&answer).unwrap();
        assert_eq!(&buffer[..length], b"headrrr-rr");
        assert_eq!(gathered(&[records(0, GATHERED_MAX)]).unwrap().1, GATHERED_MAX);
    }
    assert!(gathered(&[records(0, GATHERED_MAX), bytes(b"-")]).is_none());
    assert!(gathered(&[bytes(b"head"), records(2 * GATHERED_MAX - 1, 2)]).is_none());
    assert!(gathered(&[bytes(b"no records")]).is_none());
}

#[tokio::test]
async fn records_of_a_log_that_was_truncated_meanwhile_are_not_sent() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("f");
    let file = SystemDisk::new().open(&path, OpenMode::Create).unwrap();
    file.write_all_at(b"new records", 0).unwrap();
    let truncations = Arc::new(AtomicU64::new(0));
    let slice = FileSlice {
        file,
        position: 0,
        length: 11,
        guard: kavka_io::disk::TruncationGuard::new(&truncations),
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let sink = CountingSocket {
        stream: &stream,
        bytes_moved: &AtomicU64::new(0),
    };
    send_slice(sink, &slice, false).await.unwrap();

    truncations.fetch_add(1, Ordering::AcqRel);
    assert!(send_slice(sink, &slice, false).await.is_err());
    assert!(
        send_copy(sink, &[ResponsePart::File(slice.clone())], false)
            .await
            .is_err()
    );
    assert!(gathered(&[ResponsePart::File(slice)]).is_none());
    assert_eq!(sink.bytes_moved.load(Ordering::Relaxed), 11);
}

/// A file that cannot tell what is cached, and fails a read on the thread that made it. Its bytes count up.
#[derive(Debug)]
struct NetworkFile {
    worker: std::thread::ThreadId,
    device: u64,
    reads: AtomicU64,
}

const NETWORK_FILE_BYTES: usize = 3 * COPY_BYTES;

fn counting_bytes(from: usize, length: usize) -> Vec<u8> {
    (from..from + length)
        .map(|position| (position % 251) as u8)
        .collect()
}

impl DiskFile for NetworkFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        assert_ne!(
            std::thread::current().id(),
            self.worker,
            "a worker reads the file"
        );
        self.reads.fetch_add(1, Ordering::Relaxed);
        let length = buffer.len().min(NETWORK_FILE_BYTES - position as usize);
        buffer[..length].copy_from_slice(&counting_bytes(position as usize, length));
        Ok(length)
    }
    fn foretells_waits(&self) -> bool {
        false
    }
    fn device(&self) -> u64 {
        self.device
    }
    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        unreachable!()
    }
    fn write_all_vectored_at(&self, _: &[&[u8]], _: u64) -> io::Result<()> {
        unreachable!()
    }
    fn len(&self) -> io::Result<u64> {
        unreachable!()
    }
    fn set_len(&self, _: u64) -> io::Result<()> {
        unreachable!()
    }
    fn sync_data(&self) -> io::Result<()> {
        unreachable!()
    }
    fn as_file(&self) -> Option<&std::fs::File> {
        None
    }
}

#[tokio::test]
async fn file_that_cannot_tell_what_is_cached_is_read_once_and_never_by_a_worker() {
    let files = [1, 2].map(|device| {
        Arc::new(NetworkFile {
            worker: std::thread::current().id(),
            device,
            reads: AtomicU64::new(0),
        })
    });
    let records = |file: usize, position: usize, length: usize| {
        ResponsePart::File(FileSlice {
            file: files[file].clone(),
            position: position as u64,
            length,
            guard: Default::default(),
        })
    };
    let head = ResponsePart::Bytes(Bytes::from(counting_bytes(0, COPY_BYTES + 1)));
    let parts = vec![
        head,
        records(0, 7, 2 * COPY_BYTES),
        records(1, 0, 0),
        records(1, 3, 9),
    ];
    let expected =
        [(0, COPY_BYTES + 1), (7, 2 * COPY_BYTES), (3, 9)].map(|(from, length)| counting_bytes(from, length));

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let socket = Socket::from(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
    let (mut peer, _) = listener.accept().await.unwrap();
    let (mut received, bytes_moved) = (vec![0; expected.concat().len()], AtomicU64::new(0));
    let writing = write_frame(&socket, ResponseFrame::from_parts(parts), &bytes_moved);
    tokio::try_join!(writing, peer.read_exact(&mut received)).unwrap();
    assert!(received == expected.concat());
    assert_eq!(
        files.each_ref().map(|file| file.reads.load(Ordering::Relaxed)),
        [3, 1]
    );

    let parts = vec![records(0, NETWORK_FILE_BYTES - 1, 2)];
    let written = write_frame(&socket, ResponseFrame::from_parts(parts), &bytes_moved).await;
    assert_eq!(written.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
}
