//! Plans a delivery for the dashboard. The work runs on codec threads, because hostile input takes
//! long.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use stegcluster_api::codec::{Consistency, ImageFacts};
use stegcluster_api::record::MarkOptions;
use stegcluster_delivery::download::{
    DeliveryPlan, DroppedFile, PlanError, PlanRequest, skip_reasons,
};
use stegcluster_delivery::file_name::{may_have_recipient, without_recipient};
use stegcluster_delivery::recipients::{LIST_BYTES_MAX, ListError, RecipientList};
use stegcluster_platform::text_file;

use super::mark::copy_options;
use super::{Result, Service, cost};
use crate::scheduler::Reservation;

/// Why an uploaded list was rejected.
#[derive(Debug, thiserror::Error)]
pub enum UploadedListError {
    #[error(transparent)]
    Text(#[from] io::Error),
    #[error(transparent)]
    Content(#[from] ListError),
}

/// The longest JSON about the files of one batch.
pub(super) const BATCH_BYTES_MAX: usize = 8 << 20;

/// Why a batch gets no plan.
#[derive(Debug, thiserror::Error)]
pub enum BatchError {
    #[error("the description of a batch has at most {BATCH_BYTES_MAX} bytes; choose fewer files")]
    TooLarge,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Plan(#[from] PlanError),
}

pub(super) fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, BatchError> {
    if json.len() > BATCH_BYTES_MAX {
        return Err(BatchError::TooLarge);
    }
    Ok(serde_json::from_slice(json)?)
}

impl Service {
    /// Returns why each of the dropped files in `json` is skipped, and the memory for the response.
    pub async fn skip_reasons(
        &self,
        json: Bytes,
    ) -> Result<(Result<Vec<Option<String>>, BatchError>, Reservation)> {
        let cost = cost::batch(json.len().min(BATCH_BYTES_MAX));
        let sort = move || Ok(skip_reasons(&parse::<Vec<DroppedFile>>(&json)?));
        self.run_job(cost, move |memory| (sort(), memory)).await
    }

    /// Returns what a plan needs to know about the `image` with this file `name`.
    pub async fn image_facts(
        &self,
        image: Bytes,
        name: &str,
        options: MarkOptions,
    ) -> Result<ImageFacts> {
        let upload = Arc::new(self.inspect(image).await?);
        let sha256 = upload.sha256;
        let record = self.read(Consistency::Stale, move |it| it.by_stego_digest(&sha256));
        let mark = record.await?.and_then(|record| record.mark);
        let is_copy = mark.is_some();
        let is_from_copy =
            is_copy || may_have_recipient(name) && self.is_from_copy(&upload).await?;
        let recipient = mark.and_then(|mark| mark.recipient);
        let new_name = is_from_copy.then(|| without_recipient(name, sha256, recipient.as_ref()));
        let cost = cost::pixel_digest(upload.file.bytes(), upload.file.info());
        let choose =
            move |_| upload.file.open().map(|mut it| copy_options(options).media_type(&mut it));
        let media_type = self.run_job(cost, choose).await??.to_owned();
        Ok(ImageFacts { sha256, media_type, is_copy, new_name })
    }

    /// Returns the plan for the request in `json`, and the memory for the response.
    pub async fn plan_delivery(
        &self,
        json: Bytes,
    ) -> Result<(Result<DeliveryPlan, BatchError>, Reservation)> {
        let cost = cost::batch(json.len().min(BATCH_BYTES_MAX));
        let read = move || -> Result<(u64, PlanRequest), BatchError> {
            let request: PlanRequest = parse(&json)?;
            Ok((cost::plan(request.plan_bytes()?), request))
        };
        match self.run_job(cost, move |memory| (read(), memory)).await? {
            (Ok((plan_cost, request)), parsed) => {
                // A job that waits for memory must hold none.
                drop(parsed);
                let plan = move |memory| (request.plan().map_err(BatchError::from), memory);
                self.run_job(cost + plan_cost, plan).await
            }
            (Err(error), memory) => Ok((Err(error), memory)),
        }
    }

    /// Returns the parsed list, and the memory for the response.
    pub async fn recipients(
        &self,
        list: Bytes,
    ) -> Result<(Result<RecipientList, UploadedListError>, Reservation)> {
        let cost = cost::recipients(list.len());
        let parse =
            move || Ok(RecipientList::parse(&text_file::read(&list[..], LIST_BYTES_MAX)?, &[])?);
        self.run_job(cost, move |memory| (parse(), memory)).await
    }
}
