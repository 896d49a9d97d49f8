//! PLACEHOLDER
use crate::{Mirror, MirrorResult};
pub(crate) async fn serve(_: &Mirror) -> MirrorResult<std::convert::Infallible> {
    std::future::pending().await
}
