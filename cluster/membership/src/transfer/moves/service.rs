//! The donor's side of a move: answers requests for pages of slots. It keeps no state between them.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use protocol::paging::RemoteReadError;
use protocol::storage::ReadStorage;
use storage::moves::PageRequest;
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
            let read = move || {
                let page = storage.read_page(&request).map_err(RemoteReadError::from);
                let uncut_since = page.as_ref().ok().and_then(|page| page.uncut_since);
                wire::encode(&(page, uncut_since))
            };
            blocking(&*context.platform, read).await
        })
    }
}
