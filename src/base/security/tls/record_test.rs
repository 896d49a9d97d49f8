use super::*;

fn key(is_tls13: bool, generation: u8) -> RecordKey {
    RecordKey::new(Cipher::Aes128Gcm, is_tls13, &[generation; 16], &[7; 12], 0).unwrap()
}

fn sealed(is_tls13: bool, records: &[(u8, &[u8])]) -> Vec<u8> {
    let mut key = key(is_tls13, 0);
    records
        .iter()
        .flat_map(|(content_type, content)| key.seal_to_vec(*content_type, content).unwrap())
        .collect()
}

fn opened(is_tls13: bool, mut bytes: Vec<u8>) -> (Vec<u8>, RecordReader) {
    let mut reader = RecordReader::new(key(is_tls13, 0), true);
    let (length, _) = reader.open_all(&mut bytes, &mut || Some(key(true, 1)));
    (bytes[..length].to_vec(), reader)
}

#[test]
fn changed_or_repeated_record_yields_no_data() {
    for is_tls13 in [false, true] {
        let record = sealed(is_tls13, &[(APPLICATION_DATA, b"data")]);
        for bit in 0..record.len() * 8 {
            let mut changed = record.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(opened(is_tls13, changed).0, b"");
        }
        let (data, reader) = opened(is_tls13, record.repeat(2));
        assert_eq!(
            (&data[..], reader.end),
            (&b"data"[..], Some(Err(RecordError::BadMac)))
        );
    }
}

#[test]
fn padding_tickets_and_a_split_key_update_are_passed_over() {
    let mut bytes = sealed(
        true,
        &[
            (0, &[b'a', 0, APPLICATION_DATA, 0, 0]),
            (HANDSHAKE, &[NEW_SESSION_TICKET, 0, 0, 2, 9]),
            (HANDSHAKE, &[9, KEY_UPDATE, 0, 0, 1]),
            (HANDSHAKE, &[1]),
        ],
    );
    bytes.extend(key(true, 1).seal_to_vec(APPLICATION_DATA, b"b").unwrap());
    let (data, reader) = opened(true, bytes);
    assert_eq!(
        (&data[..], reader.end, reader.owes_key_update),
        (&b"a\0b"[..], None, true)
    );
}

#[test]
fn nothing_is_read_after_the_end() {
    let end_after = |records: &[(u8, &[u8])]| {
        let (data, reader) = opened(
            true,
            sealed(true, &[records, &[(APPLICATION_DATA, &b"late"[..])]].concat()),
        );
        assert_eq!(data, b"");
        reader.end.unwrap()
    };
    assert_eq!(
        end_after(&[(ALERT, &[1, USER_CANCELED]), (ALERT, &[1, CLOSE_NOTIFY])]),
        Ok(())
    );
    assert_eq!(
        end_after(&[(APPLICATION_DATA, &b""[..]); 65]),
        Err(RecordError::Unexpected)
    );
    assert_eq!(
        end_after(&[(HANDSHAKE, &[KEY_UPDATE])]),
        Err(RecordError::Unexpected)
    );
    assert_eq!(
        end_after(&[(HANDSHAKE, &[KEY_UPDATE, 0, 0, 1, 0, 4])]),
        Err(RecordError::Unexpected)
    );
    assert_eq!(
        end_after(&[(APPLICATION_DATA, &[1; CONTENT_BYTES_MAX + 1])]),
        Err(RecordError::TooLarge)
    );
}

#[test]
fn one_byte_of_data_excuses_only_one_record_without_data() {
    let end_with = |empty_records: usize| {
        let mut records = vec![(APPLICATION_DATA, &b""[..]); empty_records];
        records.push((APPLICATION_DATA, &b"a"[..]));
        opened(true, sealed(true, &records.repeat(100))).1.end
    };
    assert_eq!(end_with(1), None);
    assert_eq!(end_with(2), Some(Err(RecordError::Unexpected)));
}
