use super::*;

fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    der::encode(der::SEQUENCE, parts)
}

#[test]
fn algorithm_is_the_same_with_and_without_null() {
    const ECDSA_WITH_SHA256: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";
    const SHA256: &[u8] = b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x01";
    const PKCS1: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01";
    let (hash, mut random) = (HashFunction::Sha256, fastrand::Rng::with_seed(1));
    for null in [der::NULL, &[]] {
        let ecdsa = sequence(&[ECDSA_WITH_SHA256, null]);
        assert_eq!(SignatureMethod::parse(&ecdsa), Some(SignatureMethod::Ecdsa(hash)));
        let sha256 = sequence(&[SHA256, null]);
        let fields = [
            der::encode(0xa0, &[&sha256]),
            der::encode(0xa1, &[&sequence(&[PKCS1, &[8], &sha256])]),
            der::encode(0xa2, &[&[der::INTEGER, 2, 0, 222]]),
        ];
        let pss = sequence(&[PKCS1, &[10], &sequence(&[&fields.concat()])]);
        let expected = SignatureMethod::RsaPss(PssParameters {
            hash,
            salt_bytes: 222,
        });
        assert_eq!(SignatureMethod::parse(&pss), Some(expected));
        let mask_by_sha1 = sequence(&[PKCS1, &[10], &sequence(&[&fields[0]])]);
        assert_eq!(SignatureMethod::parse(&mask_by_sha1), None);
        for _ in 0..3000 {
            let mut changed = pss.clone();
            changed[random.usize(..pss.len())] = random.u8(..);
            SignatureMethod::parse(&changed);
        }
    }
    assert_eq!(
        SignatureMethod::parse(&sequence(&[ECDSA_WITH_SHA256, SHA256])),
        None
    );
}
