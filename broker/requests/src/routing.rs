//! Which brokers there are and who leads what, from the image alone.
//!
//! Invariant: every shard has already applied this image, so no client is directed here for a partition that its shard
//! does not know.

use access::ResourceType;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::Topic;
use std::sync::Arc;

use crate::{Caller, Context};

/// Topics that a client wants to know of. If it names none it gets brokers only.
#[derive(Debug)]
pub enum Topics {
    All,
    Named(Vec<String>),
}

#[derive(Debug)]
pub struct Routing {
    pub image: Arc<MetadataImage>,
    pub caller: Caller,
    wanted: Topics,
}

impl Routing {
    /// The topics in the order of the request; the error for one that does not exist has its name as `value`.
    pub fn topics(&self) -> Vec<Result<&Topic, ApiError>> {
        match &self.wanted {
            Topics::All => {
                let is_seen = |topic: &&Topic| self.caller.may_see(&self.image, ResourceType::Topic, &topic.name);
                self.image.topics.iter().filter(|topic| topic.is_live()).filter(is_seen).map(Ok).collect()
            }
            Topics::Named(names) => names.iter().map(|name| self.by_name(name)).collect(),
        }
    }

    fn by_name(&self, name: &str) -> Result<&Topic, ApiError> {
        self.caller.check(&self.image, ResourceType::Topic, name)?;
        self.image.topics.by_name(name).ok_or_else(|| {
            let error = ApiError::new(ErrorCode::UnknownTopic, format!("topic {name:?} does not exist"));
            ApiError { field: "topic".to_owned(), value: name.to_owned(), ..error }
        })
    }
}

pub fn routing(context: &Context, caller: &Caller, wanted: Topics) -> Result<Routing, ApiError> {
    Ok(Routing { image: context.image(caller)?, caller: caller.clone(), wanted })
}
