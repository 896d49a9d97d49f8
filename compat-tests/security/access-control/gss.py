"""The client's side of a Kerberos context, by MIT's library. Nothing is freed, because tests are short."""

import ctypes
from ctypes import byref, c_char_p, c_size_t, c_uint32, c_void_p
from pathlib import Path

MUTUAL = 2
INTEGRITY = 32


class _Buffer(ctypes.Structure):
    _fields_ = (("length", c_size_t), ("value", c_void_p))

    @classmethod
    def of(cls, data: bytes) -> _Buffer:
        return cls(len(data), ctypes.cast(ctypes.create_string_buffer(data), c_void_p))

    def content(self) -> bytes:
        return ctypes.string_at(self.value, self.length)


class Context:
    """KRB5_CONFIG of this process must name the KDC."""

    def __init__(self, ticket_cache: Path, service: str, flags: int) -> None:
        self._library = ctypes.CDLL("libgssapi_krb5.so.2")
        self._flags = flags
        self._handle = c_void_p()
        self._service = c_void_p()
        self._call("gss_krb5_ccache_name", c_char_p(bytes(ticket_cache)), None)
        self._call("gss_import_name", byref(_Buffer.of(service.encode())), None, byref(self._service))

    def step(self, token: bytes = b"") -> bytes:
        output = _Buffer()
        request = (None, byref(self._handle), self._service, None, self._flags, 0, None)
        self._call(
            "gss_init_sec_context", *request, byref(_Buffer.of(token)), None, byref(output), None, None
        )
        return output.content()

    def wrap(self, message: bytes) -> bytes:
        output = _Buffer()
        self._call("gss_wrap", self._handle, 0, 0, byref(_Buffer.of(message)), None, byref(output))
        return output.content()

    def unwrap(self, token: bytes) -> bytes:
        output = _Buffer()
        self._call("gss_unwrap", self._handle, byref(_Buffer.of(token)), byref(output), None, None)
        return output.content()

    def _call(self, name: str, *arguments: object) -> None:
        minor = c_uint32()
        major = self._library[name](byref(minor), *arguments)
        if major >> 16:
            raise RuntimeError(f"{name} failed with {major:#x} and {minor.value}")
