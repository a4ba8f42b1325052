//! Serves the files of `pages/`, which are part of the program. No path of a request ever reaches the file system.

use crate::error::{ApiError, Kind};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, Uri};
use axum::response::{IntoResponse, Response};

/// Each file with its path in URLs.
const FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/pages.rs"));

fn media_type(path: &str) -> Option<&'static str> {
    match path.rsplit_once('.')?.1 {
        "html" => Some("text/html; charset=utf-8"),
        "css" => Some("text/css; charset=utf-8"),
        "js" => Some("text/javascript; charset=utf-8"),
        "svg" => Some("image/svg+xml"),
        _ => None,
    }
}

/// Answers every request that is not for a route of the API.
pub(crate) async fn serve(method: Method, uri: Uri) -> Result<Response, ApiError> {
    let path = if uri.path() == "/" { "/index.html" } else { uri.path() };
    let file = FILES.iter().find(|(name, _)| *name == path && matches!(method, Method::GET | Method::HEAD));
    match file.zip(media_type(path)) {
        Some(((_, bytes), media_type)) => Ok(([(CONTENT_TYPE, media_type)], *bytes).into_response()),
        None => Err(ApiError::new(Kind::NotFound, format!("there is nothing to {method} at {path}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_can_be_served() {
        assert!(FILES.iter().any(|(name, _)| *name == "/index.html"));
        for (name, _) in FILES {
            assert!(media_type(name).is_some(), "{name} has no media type");
        }
    }
}
