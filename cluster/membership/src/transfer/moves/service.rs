//! The donor's side of a move: answers requests for pages of slots. It keeps no state between them.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use protocol::paging::RemoteReadError;
use protocol::storage::{ReadError, ReadStorage};
use storage::moves::{PageRequest, SlotPage};
use transport::{Caller, Service};

use crate::member::Context;
use crate::member::platform::blocking;
use crate::wire;

pub(crate) struct TransferService(pub Arc<Context>);

impl Service for TransferService {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let context = self.0.clone();
        Box::pin(async move {
            let (request, storage): (PageRequest, _) =
                (wire::decode(&body)?, context.storage.clone());
            storage.wait_for(request.tau).await.map_err(|error| error.to_string())?;
            let read = move || encode_page(storage.read_page(&request));
            blocking(&*context.platform, read).await
        })
    }
}

/// The fields that later cluster versions have added follow the page.
fn encode_page(page: Result<SlotPage, ReadError>) -> Bytes {
    let page = page.map_err(RemoteReadError::from);
    let uncut_since = page.as_ref().ok().and_then(|page| page.uncut_since);
    match page.as_ref().map(|page| &page.table_horizons) {
        Ok(horizons) if !horizons.is_empty() => wire::encode(&(&page, uncut_since, horizons)),
        Ok(_) | Err(_) => wire::encode(&(&page, uncut_since)),
    }
}

pub(super) fn decode_page(body: &[u8]) -> Result<Result<SlotPage, ReadError>, String> {
    let (mut page, mut trailing) = wire::decode_prefix::<Result<SlotPage, RemoteReadError>>(body)?;
    if let Ok(page) = &mut page {
        page.uncut_since = wire::take_optional(&mut trailing)?;
        page.table_horizons = wire::take_optional(&mut trailing)?;
    }
    Ok(page.map_err(ReadError::from))
}
