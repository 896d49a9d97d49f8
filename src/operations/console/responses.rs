//! Turns pages and files into HTTP responses, with the headers that keep a browser safe. Pure.

use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use maud::Html;

/// The security headers of every response.
const GUARDS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    // With `no-referrer`, a browser would send `null` as the origin of our own forms.
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-frame-options", "DENY"),
    ("cache-control", "no-store"),
];

/// The name, the content type and the text of each file.
const ASSETS: [(&str, &str, &str); 3] = [
    (
        "console.css",
        "text/css; charset=utf-8",
        concat!(
            include_str!("assets/console.css"),
            include_str!("assets/records.css"),
        ),
    ),
    (
        "console.js",
        "text/javascript; charset=utf-8",
        concat!(
            include_str!("assets/console.js"),
            include_str!("assets/records.js"),
        ),
    ),
    ("icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
];

pub(super) fn guarded(mut response: Response) -> Response {
    for (name, value) in GUARDS {
        response
            .headers_mut()
            .insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    response
}

pub(super) fn asset(name: &str) -> Option<Response> {
    let (_, kind, text) = ASSETS.into_iter().find(|(each, ..)| *each == name)?;
    Some(([(header::CONTENT_TYPE, kind)], text).into_response())
}

pub(super) fn html(status: StatusCode, markup: Html) -> Response {
    (
        status,
        [(header::CONTENT_TYPE, "text/html; charset=utf-8")],
        markup.into_string(),
    )
        .into_response()
}

pub(super) fn redirect(address: &str, cookie: Option<&str>) -> Response {
    let cookie = cookie.map(|cookie| [(header::SET_COOKIE, cookie)]);
    (StatusCode::SEE_OTHER, [(header::LOCATION, address)], cookie, ()).into_response()
}

pub(super) fn download(name: &str, body: Body) -> Response {
    let is_safe = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    let name = name.replace(|letter: char| !is_safe(letter), "_");
    let disposition = format!("attachment; filename=\"{name}\"");
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, &disposition),
    ];
    (headers, body).into_response()
}
