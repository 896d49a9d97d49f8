//! Records of any type and content, followed by any bytes, give the same data however they are cut into reads.
#![no_main]

use kavka_security::tls::record::{Cipher, RECORD_BYTES_MAX, RecordKey, RecordReader};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let Some((&[flags, step], mut rest)) = data.split_first_chunk() else {
        return;
    };
    let cipher = [Cipher::Aes256Gcm, Cipher::ChaCha20Poly1305][usize::from(flags & 1)];
    let key = || RecordKey::new(cipher, flags & 2 != 0, &[1; 32], &[2; 12], 0);
    let (mut sender, mut stream) = (key().unwrap(), Vec::new());
    while let Some((&[content_type, length], behind)) = rest.split_first_chunk()
        && let Some((content, behind)) = behind.split_at_checked(length.into())
    {
        stream.extend(sender.seal_to_vec(content_type & 0x7f, content).unwrap());
        // The high bit makes the sender change its key, as it must after a KeyUpdate.
        if content_type >= 0x80 {
            sender = key().unwrap();
        }
        rest = behind;
    }
    stream.extend(rest);
    let read_by = |step: usize| {
        let mut reader = RecordReader::new(key().unwrap(), flags & 4 != 0);
        let (mut buffer, mut received) = (Vec::new(), Vec::new());
        for read in stream.chunks(step) {
            buffer.extend_from_slice(read);
            let (length, used) = reader.open_all(&mut buffer, &mut &key);
            received.extend(buffer.drain(..used).take(length));
            assert!(buffer.len() < RECORD_BYTES_MAX);
        }
        (received, reader.end)
    };
    assert_eq!(read_by(1 + usize::from(step)), read_by(usize::MAX));
});
