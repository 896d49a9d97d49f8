//! Loads a private key of this node for signing.

use std::sync::Arc;

use rustls::pki_types::PrivateKeyDer;
use rustls::sign::SigningKey;

/// Some generators make an RSA key of 2047 bits when asked for 2048. aws-lc-rs refuses to sign with such a
/// key, so ring gets the keys that aws-lc-rs refuses.
pub(crate) fn load(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    #[allow(deprecated)]
    let by_ring = || rustls::crypto::ring::sign::any_supported_type(key).ok();
    let by_aws_lc = rustls::crypto::aws_lc_rs::sign::any_supported_type(key).ok();
    by_aws_lc.or_else(by_ring)
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use rustls::SignatureScheme;

    use super::*;

    /// Made for this test alone, of two primes of 1024 bits.
    const RSA_OF_2047_BITS: &str = "\
        MIIEuwIBADANBgkqhkiG9w0BAQEFAASCBKUwggShAgEAAoIBAElgE0XVuaMQwCkPoHlNNZyadTXiVM1hu0ZN75Xc859euVUFjICe\
        cYNS4mN9sVJ2t8t50MrJBPI9VHRB9IK3I7WaIrK4RjWl0Ix9R59aB/Yi2xluRcWqDXkj7LGpP3mxfXfy4rtPwtGUb00mgY+f3eKz\
        laDDMt+CDnu6Z6BZZO36y2I2eBa4b5Te9YU5Sl1TgpbOYbwpUxEpvqN97h/TbsnpNzpzcNAI6Z9u0WrIeiQRT/55FrNupUnfarpt\
        GSXmsolpXcpBIasOniIssc/ECjHcqoZLfkDfjqmngH3lvp5XnAvJRrOOuCMI140BDBW8o0TIaalrWc02np4p4m5MOocCAwEAAQKC\
        AQAIovhhxfBd00DrFF3NKVtgHYYiW4ujyRckBVRoDWPXpGyoJ0kMcpnl3UGseEUA8dxcZPBAjjy4zqM8M+8125ymaYggBTSuZ+AO\
        SUi+5vf87slfSu2HgKapVaMsnkFMb6nXDo3FgnPp+1DGgfvKDgUuA/levNsmF8bgpWZBJ4SLxlMZp2ggm2vemdiTd2Fj4YB3SHBS\
        ySwOb95zEBi4hGwoiupfOfjb5k8hUK3Rx4gWiy2hI6slC7QocOxylA6OSf2BG9WKQOkZGD58IRwQc2QJH3hdrmcGiGlDI42yK/vQ\
        UcC0uEN2+RpMKffN1jhLF3f5GMinrJvwefeTMFs4fMeRAoGBAIsFHyObYt+q1YA9ohtk9dbS4qfh6zT48ZaOTNXko6U/wSxvi0bv\
        RswSYH7PHrd5NT33jxtDLpXFuljUpc1Yk7SAcTFbfPxK/0HXnc/kJLr2Yv9mAJ4MuFm3fKb+KQIpU95w2oRR6hjw7pZzdWUroaiX\
        PhVpffRBtZXvquBr5HQVAoGBAIceJyJNr0hMFDzitI7nR0qzwx5u3j9LQzYfdiEr0Q0CQW6+0Mwp7cEsKG+ZB52x/GNjufw2FFjr\
        c4852yuZiQbTfrCT/ISevN9/eIIotBFsE5qgocz9rgRPQupM6AMAWHb4BYThD1+ih4FJ7jYaf8Oi1EbTw5g3vqBOIAPGAY8rAoGA\
        fLXIfGG9bdZLlrIzhQ2pt+AQcfgpzqhv2NaouMxVvT0XJqydrbGiuhjWNYvKC18RUxiMaTF4TeVFyMBiSHbocekzIcrnsU/58m/h\
        YwhPpuS2ZFR1w1K34cvHZ+rikMzQLuDgNglhzqP79D15F5vvdlTO3dh3pDF6GxoYGSDQnQ0CgYA4pTB81hqc8aAuYlCV9GnT7Ibp\
        dEtiN5hG0WvBvk/W51ItLnv0i8NsD6ooFvy1ZM/NjxqCnN1s5dC9g+DZZ3Wl0faz6mab5ryB6jvIPW44O5oAYkVS3isdDWmdNn6x\
        +2wa/CG8Mmoyir3KOwdN0VAs4U+jHdZLM1uMcxRC4Lj4nwKBgCRGeW9N3O4CdIstVNClKRxrO1WqAZM4zow5NJ57c6y93L2zwIDB\
        kNTbUr9tLCOvhfc2fUp42p6N+WyNQhh2BmR01Ahtt2QN2QpEltgHbeLWBdXon4AO7B4arIbUIV+lbQl9XAueDfS+y/xlOJlJ1n6K\
        D2sTf9zP/SV0OLEmSedB";

    #[test]
    fn rsa_key_of_2047_bits_signs() {
        let der = base64::prelude::BASE64_STANDARD.decode(RSA_OF_2047_BITS).unwrap();
        let key = PrivateKeyDer::try_from(der).unwrap();
        assert!(rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).is_err());
        for scheme in [SignatureScheme::RSA_PKCS1_SHA256, SignatureScheme::RSA_PSS_SHA256] {
            let signer = load(&key).unwrap().choose_scheme(&[scheme]).unwrap();
            assert_eq!(signer.sign(b"message").unwrap().len(), 256);
        }
    }
}
