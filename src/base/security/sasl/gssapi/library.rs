//! Calls MIT's Kerberos library (RFC 2744), which is loaded only when a listener uses GSSAPI.
//!
//! Invariants: the library is never unloaded. Each handle and output buffer has one owner, which releases
//! it. The library uses input buffers only during the call. No handle is shared between threads.
#![allow(unsafe_code)]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::marker::PhantomData;
use std::ptr::{null, null_mut};
use std::sync::LazyLock;

const LIBRARY_NAME: &str = "libgssapi_krb5.so.2";
/// Of a major status, these bits mean a failure. The others, such as `CONTINUE_NEEDED`, only inform.
const ERROR_BITS: u32 = 0xffff_0000;
const CONTINUE_NEEDED: u32 = 1;
/// `GSS_C_MUTUAL_FLAG` and `GSS_C_INTEG_FLAG`.
const MUTUAL_AND_INTEGRITY: u32 = 2 | 32;
/// This and the next tell `gss_display_status` which kind of status it gets.
const MAJOR_CODE: c_int = 1;
const MINOR_CODE: c_int = 2;
/// An error shows at most this many characters of the library's text.
const ERROR_TEXT_MAX: usize = 500;

/// The object identifiers of the mechanism (1.2.840.113554.1.2.2) and of two types of name, in DER.
const KERBEROS: &Oid = &Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
const PRINCIPAL_NAME: &Oid = &Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");
const HOST_BASED_NAME: &Oid = &Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04");

#[derive(Debug, Clone, thiserror::Error)]
pub enum GssError {
    #[error("MIT's Kerberos library is missing; install libgssapi-krb5-2 or krb5-libs ({0})")]
    Missing(String),
    #[error("kavka supports Kerberos only on Linux")]
    NotLinux,
    /// The text may quote names from a client's ticket.
    #[error("Kerberos reports {0:?}")]
    Failed(String),
    #[error("a path or a principal contains a zero byte")]
    ZeroByte(#[from] std::ffi::NulError),
}

type Raw = *mut c_void;

/// A length, and a pointer to that many bytes.
#[repr(C)]
struct Oid(u32, *const u8);

impl Oid {
    const fn new(bytes: &'static [u8]) -> Self {
        Self(bytes.len() as u32, bytes.as_ptr())
    }
}

/// A count, and a pointer to the first element.
#[repr(C)]
struct OidSet(usize, &'static Oid);

/// A count, and a pointer to the first pair of a key and a value.
#[repr(C)]
struct KeyValueSet(u32, *const [*const c_char; 2]);

/// A length, and a pointer to that many bytes.
#[repr(C)]
struct InBuffer<'a>(usize, *const u8, PhantomData<&'a [u8]>);

fn input(bytes: &[u8]) -> InBuffer<'_> {
    InBuffer(bytes.len(), bytes.as_ptr(), PhantomData)
}

#[repr(C)]
struct OutBuffer {
    length: usize,
    bytes: *mut u8,
}

/// Declares the functions. Each takes the minor status before these parameters and returns the major status.
macro_rules! functions {
    ($($name:ident($($parameter:ident: $kind:ty),*);)*) => {
        pub struct Gss {
            $($name: unsafe extern "C" fn(minor: &mut u32, $($parameter: $kind),*) -> u32,)*
            _library: libloading::Library,
        }

        fn open(name: &str) -> Result<Gss, libloading::Error> {
            // SAFETY: the library may be loaded at any time, and the types are those of its header files.
            unsafe {
                let library = libloading::Library::new(name)?;
                Ok(Gss { $($name: *library.get(stringify!($name).as_bytes())?,)* _library: library })
            }
        }
    };
}

functions! {
    gss_import_name(text: &InBuffer, name_type: &Oid, name: &mut Raw);
    gss_canonicalize_name(name: Raw, mechanism: &Oid, canonical: &mut Raw);
    gss_display_name(name: Raw, text: &mut OutBuffer, name_type: Raw);
    gss_display_status(code: u32, kind: c_int, mechanism: *const Oid, next: &mut u32, text: &mut OutBuffer);
    gss_acquire_cred_from(
        name: Raw, lifetime: u32, mechanisms: &OidSet, usage: c_int, store: Option<&KeyValueSet>,
        credential: &mut Raw, actual_mechanisms: Raw, actual_lifetime: &mut u32
    );
    gss_init_sec_context(
        credential: Raw, context: &mut Raw, server: Raw, mechanism: &Oid, flags: u32, lifetime: u32,
        channel_bindings: Raw, token: &InBuffer, actual_mechanism: Raw, output: &mut OutBuffer,
        actual_flags: Raw, actual_lifetime: Raw
    );
    gss_accept_sec_context(
        context: &mut Raw, credential: Raw, token: &InBuffer, channel_bindings: Raw, client: &mut Raw,
        mechanism: Raw, output: &mut OutBuffer, flags: Raw, lifetime: Raw, delegated_credential: Raw
    );
    gss_wrap(
        context: Raw, encrypts: c_int, quality: u32, message: &InBuffer, is_encrypted: Raw,
        token: &mut OutBuffer
    );
    gss_unwrap(context: Raw, token: &InBuffer, message: &mut OutBuffer, is_encrypted: Raw, quality: Raw);
    gss_release_buffer(buffer: &mut OutBuffer);
    gss_release_name(name: &mut Raw);
    gss_release_cred(credential: &mut Raw);
    gss_delete_sec_context(context: &mut Raw, output: Raw);
}

/// An optional parameter that is left out, or a handle that is still empty. Where the calls below pass 0 for
/// a lifetime or a quality of protection, they ask for the library's default.
const NONE: Raw = null_mut();

/// Declares the owner of a handle. `raw` is null until a call fills it.
macro_rules! handle {
    ($name:ident, $release:ident $(, $extra:expr)?) => {
        pub struct $name {
            gss: &'static Gss,
            raw: Raw,
        }

        // SAFETY: the library ties no handle to a thread.
        unsafe impl Send for $name {}

        impl Drop for $name {
            fn drop(&mut self) {
                if !self.raw.is_null() {
                    // SAFETY: the library has made the handle, and this is its only owner.
                    unsafe { (self.gss.$release)(&mut 0, &mut self.raw $(, $extra)?) };
                }
            }
        }
    };
}

handle!(GssName, gss_release_name);
handle!(GssCredential, gss_release_cred);
handle!(GssContext, gss_delete_sec_context, NONE);

#[derive(Clone, Copy)]
pub enum CredentialUsage {
    Initiate = 1,
    Accept = 2,
}

impl Gss {
    pub fn load() -> Result<&'static Self, GssError> {
        static LOADED: LazyLock<Result<Gss, libloading::Error>> = LazyLock::new(|| open(LIBRARY_NAME));
        if !kavka_io::platform::is_linux() {
            return Err(GssError::NotLinux);
        }
        LOADED
            .as_ref()
            .map_err(|error| GssError::Missing(error.to_string()))
    }

    /// A principal without a realm gets the default realm.
    pub fn principal(&'static self, text: &str) -> Result<GssName, GssError> {
        let imported = self.import(text, PRINCIPAL_NAME)?;
        let mut name = GssName { gss: self, raw: NONE };
        // SAFETY: `imported` is a live name, and `name` owns the new one.
        self.call(|minor, _| unsafe {
            (self.gss_canonicalize_name)(minor, imported.raw, KERBEROS, &mut name.raw)
        })?;
        Ok(name)
    }

    /// The library finds the realm and the full name of the host as krb5.conf says.
    pub fn service(&'static self, service: &str, host: &str) -> Result<GssName, GssError> {
        self.import(&format!("{service}@{host}"), HOST_BASED_NAME)
    }

    /// Returns a credential with the default lifetime, and the seconds that it lasts. `store` says where the
    /// keys and tickets are.
    pub fn acquire(
        &'static self,
        principal: Option<&str>,
        usage: CredentialUsage,
        store: &[(&CStr, String)],
    ) -> Result<(GssCredential, u32), GssError> {
        let name = match principal {
            Some(text) => self.principal(text)?,
            None => GssName { gss: self, raw: NONE },
        };
        let values = store
            .iter()
            .map(|(_, value)| CString::new(value.as_str()))
            .collect::<Result<Vec<_>, _>>()?;
        let pairs: Vec<_> = store
            .iter()
            .zip(&values)
            .map(|((key, _), value)| [key.as_ptr(), value.as_ptr()])
            .collect();
        let store = (!pairs.is_empty()).then_some(KeyValueSet(pairs.len() as u32, pairs.as_ptr()));
        let (mut credential, mut seconds) = (GssCredential { gss: self, raw: NONE }, 0);
        // SAFETY: `values` and `pairs` outlive the call, and `credential` owns the new handle.
        self.call(|minor, _| unsafe {
            (self.gss_acquire_cred_from)(
                minor,
                name.raw,
                0,
                &OidSet(1, KERBEROS),
                usage as c_int,
                store.as_ref(),
                &mut credential.raw,
                NONE,
                &mut seconds,
            )
        })?;
        Ok((credential, seconds))
    }

    pub fn context(&'static self) -> GssContext {
        GssContext { gss: self, raw: NONE }
    }

    fn import(&'static self, text: &str, kind: &Oid) -> Result<GssName, GssError> {
        let mut name = GssName { gss: self, raw: NONE };
        // SAFETY: `name` owns the new handle.
        self.call(|minor, _| unsafe {
            (self.gss_import_name)(minor, &input(text.as_bytes()), kind, &mut name.raw)
        })?;
        Ok(name)
    }

    /// Runs `function`, which gets the minor status and the output buffer to fill, and returns the major
    /// status. The result is the output, and true unless the library needs a further token from the peer.
    fn call(
        &self,
        function: impl FnOnce(&mut u32, &mut OutBuffer) -> u32,
    ) -> Result<(Vec<u8>, bool), GssError> {
        let mut minor = 0;
        let (major, output) = self.with_output(|output| function(&mut minor, output));
        if major & ERROR_BITS == 0 {
            return Ok((output, major & CONTINUE_NEEDED == 0));
        }
        // The minor status is Kerberos's own, and says more than the major one.
        let (code, kind) = if minor == 0 {
            (major, MAJOR_CODE)
        } else {
            (minor, MINOR_CODE)
        };
        // SAFETY: the function takes any code, and a null mechanism stands for the default.
        let (_, text) = self.with_output(|text| unsafe {
            (self.gss_display_status)(&mut 0, code, kind, null(), &mut 0, text)
        });
        Err(GssError::Failed(format!(
            "{:.ERROR_TEXT_MAX$}",
            String::from_utf8_lossy(&text)
        )))
    }

    fn with_output(&self, function: impl FnOnce(&mut OutBuffer) -> u32) -> (u32, Vec<u8>) {
        let mut output = OutBuffer {
            length: 0,
            bytes: null_mut(),
        };
        let major = function(&mut output);
        if output.bytes.is_null() {
            return (major, Vec::new());
        }
        // SAFETY: the library has written that many bytes, which are copied before the release.
        unsafe {
            let bytes = std::slice::from_raw_parts(output.bytes, output.length).to_vec();
            (self.gss_release_buffer)(&mut 0, &mut output);
            (major, bytes)
        }
    }
}

impl GssName {
    pub fn text(&self) -> Result<String, GssError> {
        // SAFETY: the name is live.
        let (bytes, _) = self
            .gss
            .call(|minor, text| unsafe { (self.gss.gss_display_name)(minor, self.raw, text, NONE) })?;
        String::from_utf8(bytes).map_err(|_| GssError::Failed("a name that is not UTF-8".to_owned()))
    }
}

impl GssContext {
    /// Returns the token for the server, and whether the context is established.
    pub(crate) fn initiate(
        &mut self,
        credential: &GssCredential,
        server: &GssName,
        token: &[u8],
    ) -> Result<(Vec<u8>, bool), GssError> {
        let gss = self.gss;
        // SAFETY: the handles are live, and the library keeps `self.raw` null or live.
        gss.call(|minor, output| unsafe {
            (gss.gss_init_sec_context)(
                minor,
                credential.raw,
                &mut self.raw,
                server.raw,
                KERBEROS,
                MUTUAL_AND_INTEGRITY,
                0,
                NONE,
                &input(token),
                NONE,
                output,
                NONE,
                NONE,
            )
        })
    }

    /// Returns the token for the client, and the client's principal if the context is established.
    pub fn accept(
        &mut self,
        credential: &GssCredential,
        token: &[u8],
    ) -> Result<(Vec<u8>, Option<String>), GssError> {
        let gss = self.gss;
        let mut client = GssName { gss, raw: NONE };
        // SAFETY: the credential is live, `client` owns the new name, and `self.raw` stays null or live.
        let (output, is_established) = gss.call(|minor, output| unsafe {
            (gss.gss_accept_sec_context)(
                minor,
                &mut self.raw,
                credential.raw,
                &input(token),
                NONE,
                &mut client.raw,
                NONE,
                output,
                NONE,
                NONE,
                NONE,
            )
        })?;
        Ok((output, is_established.then(|| client.text()).transpose()?))
    }

    /// Signs a message without encrypting it.
    pub(crate) fn wrap_message(&mut self, message: &[u8]) -> Result<Vec<u8>, GssError> {
        // SAFETY: the context is live, or null, which the library refuses.
        let (token, _) = self.gss.call(|minor, output| unsafe {
            (self.gss.gss_wrap)(minor, self.raw, 0, 0, &input(message), NONE, output)
        })?;
        Ok(token)
    }

    pub(crate) fn unwrap_message(&mut self, token: &[u8]) -> Result<Vec<u8>, GssError> {
        // The library rotates the bytes of some tokens in place, so it gets a copy that it may write to.
        let mut copy = token.to_vec();
        let token = InBuffer(copy.len(), copy.as_mut_ptr(), PhantomData);
        // SAFETY: `copy` outlives the call. The context is live, or null, which the library refuses.
        let (message, _) = self.gss.call(|minor, output| unsafe {
            (self.gss.gss_unwrap)(minor, self.raw, &token, output, NONE, NONE)
        })?;
        Ok(message)
    }
}
