//! `seawall healthcheck`: asks a node over HTTP whether it is ready. For Docker and other supervisors that can only run a command.

use crate::http;
use clap::Args;
use client::cli::{Exit, Failure};
use std::io;
use std::net::ToSocketAddrs;
use transport::out;

#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 ready, 2 wrong URL, 3 not ready (the reason is printed), 7 no answer in time")]
pub(crate) struct HealthcheckArgs {
    /// Address of the node's metrics.listen; the path is /readyz (ready to serve) or /healthz (running)
    #[arg(default_value = "http://127.0.0.1:9100/readyz")]
    url: String,
}

/// The address (`HOST:PORT`) and the path of a URL.
fn parse(url: &str) -> Option<(&str, &str)> {
    let rest = url.strip_prefix("http://").unwrap_or(url);
    let (address, path) = match rest.find('/') {
        Some(at) => rest.split_at(at),
        None => (rest, "/readyz"),
    };
    let (host, port) = address.rsplit_once(':')?;
    let plain = |text: &str| !text.is_empty() && !text.contains(|c: char| c.is_whitespace() || c.is_control());
    port.parse::<u16>().ok().filter(|port| *port > 0)?;
    (plain(host) && plain(path)).then_some((address, path))
}

pub(crate) fn run(args: &HealthcheckArgs) -> Result<Exit, Failure> {
    let url = &args.url;
    let wrong = || Failure::new(Exit::Usage, format!("URL {url:?}, allowed: [http://]HOST:PORT[/PATH]"));
    let (address, path) = parse(url).ok_or_else(wrong)?;
    let answer = ask(address, path).map_err(|error| Failure::new(Exit::Unreachable, format!("{url}: {error}")))?;
    if answer.status != 200 {
        let text = format!("{url} answers {}: {}", answer.status, answer.body.trim_end());
        return Err(Failure::new(Exit::ConditionFalse, text));
    }
    out!("{}", answer.body);
    Ok(Exit::Ok)
}

fn ask(address: &str, path: &str) -> io::Result<http::Answer> {
    let address = address.to_socket_addrs()?.next();
    let address = address.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the host has no address"))?;
    http::get(&address.to_string(), path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    #[test]
    fn scheme_and_path_of_the_url_can_be_left_out() {
        assert_eq!(parse("http://127.0.0.1:9100/healthz"), Some(("127.0.0.1:9100", "/healthz")));
        assert_eq!(parse("broker-1:9100"), Some(("broker-1:9100", "/readyz")));
        assert_eq!(parse("[::1]:9100/"), Some(("[::1]:9100", "/")));
        for bad in ["", "broker-1", "broker-1:", ":9100", "h:0", "h:70000", "https://h:1", "h:1/a b", "h:1/a\r\nX: y"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }

    /// A server that answers one request with `status`, and returns the request.
    fn serve_once(status: &'static str) -> (String, std::thread::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let serve = move || {
            let (mut stream, _) = listener.accept().expect("a connection");
            // Read the whole request: closing with unread bytes would reset the connection.
            let (mut request, mut read) = ([0_u8; 512], 0);
            while !request[..read].ends_with(b"\r\n\r\n") {
                let more = stream.read(&mut request[read..]).expect("a request");
                assert!(more > 0, "the request is complete");
                read += more;
            }
            write!(stream, "HTTP/1.1 {status}\r\n\r\nfenced\n").expect("the client reads");
            String::from_utf8_lossy(&request[..read]).into_owned()
        };
        (url, std::thread::spawn(serve))
    }

    #[test]
    fn only_status_200_means_ready() {
        let run = |url: String| run(&HealthcheckArgs { url }).unwrap_or_else(|failure| failure.exit);
        for (status, exit) in [("200 OK", Exit::Ok), ("503 Service Unavailable", Exit::ConditionFalse)] {
            let (url, server) = serve_once(status);
            assert_eq!(run(url), exit);
            assert!(server.join().expect("a request").starts_with("GET /readyz HTTP/1.1\r\n"));
        }
        let gone = TcpListener::bind("127.0.0.1:0").expect("a free port").local_addr().expect("bound");
        assert_eq!(run(gone.to_string()), Exit::Unreachable);
        assert_eq!(run("nonsense".to_owned()), Exit::Usage);
    }
}
