//! A web server on loopback that answers as a test tells it to, and remembers what it was asked.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use transport::machine::Wire;

type Answers = dyn Fn(&str) -> String + Send + Sync;

pub(super) struct Mock {
    pub(super) endpoint: String,
    requests: Arc<Mutex<Vec<String>>>,
    connections: Arc<AtomicUsize>,
}

/// An answer. Each of `headers` ends in a line break.
pub(super) fn answer(status: u16, headers: &str, body: &str) -> String {
    let always = "etag: \"e\"\r\nlast-modified: Thu, 01 Jan 1970 00:00:07 GMT\r\n";
    format!("HTTP/1.1 {status} X\r\n{always}{headers}content-length: {}\r\n\r\n{body}", body.len())
}

pub(super) fn error(status: u16, code: &str) -> String {
    answer(
        status,
        "",
        &format!("<Error><Code>{code}</Code><Message>It says no.</Message><Signed>hunter2</Signed></Error>"),
    )
}

impl Mock {
    /// `answers` gets each request as text. If it returns nothing, the connection is closed.
    pub(super) async fn start(answers: impl Fn(&str) -> String + Send + Sync + 'static) -> Self {
        Self::with_tls(None, Arc::new(answers)).await
    }

    pub(super) async fn with_tls(tls: Option<TlsAcceptor>, answers: Arc<Answers>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let endpoint = format!("{scheme}://{}", listener.local_addr().unwrap());
        let mock = Self { endpoint, requests: Arc::default(), connections: Arc::default() };
        let (requests, connections) = (Arc::clone(&mock.requests), Arc::clone(&mock.connections));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                connections.fetch_add(1, Ordering::SeqCst);
                let stream: Box<dyn Wire> = match &tls {
                    None => Box::new(stream),
                    Some(tls) => match tls.accept(stream).await {
                        Ok(stream) => Box::new(stream),
                        Err(_) => continue,
                    },
                };
                tokio::spawn(serve(stream, Arc::clone(&answers), Arc::clone(&requests)));
            }
        });
        mock
    }

    pub(super) fn requests(&self) -> Vec<String> {
        self.requests.lock().clone()
    }

    pub(super) fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }
}

async fn serve(stream: Box<dyn Wire>, answers: Arc<Answers>, requests: Arc<Mutex<Vec<String>>>) -> Option<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            stream.read_line(&mut request).await.ok().filter(|read| *read > 0)?;
        }
        let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        stream.read_exact(&mut body).await.ok()?;
        request += &String::from_utf8_lossy(&body);
        requests.lock().push(request.clone());
        let answer = Some(answers(&request)).filter(|answer| !answer.is_empty())?;
        stream.write_all(answer.as_bytes()).await.ok()?;
        stream.flush().await.ok()?;
    }
}
