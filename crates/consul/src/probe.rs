//! Runs a check once, and only against the addresses that it may reach (guarantee U-5).

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bramah_wire::internal::{ProbeError, probe_grpc, probe_http};
use bramah_wire::tls::{
    CertificateFiles, TlsError, client_config, connect_unverified, roots, system_authorities,
};
use bramah_wire::transport::Stream;
use bytes::Bytes;
use http::header::{ACCEPT, HOST, LOCATION, USER_AGENT};
use http::{HeaderValue, Request, Uri};
pub use ipnet::IpNet;
use rustix::process::{Pid, Resource, Signal, getrlimit, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::{OnceCell, Semaphore};
use tokio::task::spawn_blocking;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;

use crate::records::{Definition, Health, HttpProbe, MAX_OUTPUT_BYTES, Probe};

const MAX_REDIRECTS: usize = 10;
/// Consul's default timeouts.
const TIMEOUT: Duration = Duration::from_secs(10);
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);

/// The probes that may be under way. Dead hosts must not use up the descriptors that the log needs.
static PLACES: LazyLock<Semaphore> = LazyLock::new(|| {
    Semaphore::new((getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 16).clamp(64, 8_192) as usize)
});

/// A status, and the output that explains it.
pub type Observed = (Health, String);

/// Where probes may go.
#[derive(Clone, Debug)]
pub enum Reach {
    /// An agent probes for its own host.
    Anywhere,
    /// The cell probes the address that has registered a check, and these networks.
    CallerAnd(Arc<[IpNet]>),
}

/// The `host:port` to which a probe connects, if it does.
pub fn address_of(probe: &Probe) -> Result<Option<String>, String> {
    match probe {
        Probe::Ttl | Probe::Script { .. } => Ok(None),
        Probe::Http(http) => Ok(Some(locate(&http.url)?.1)),
        Probe::Tcp { address, .. } | Probe::Grpc { address, .. } => {
            match address.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()) {
                Some(("", port)) => Ok(Some(format!("localhost:{port}"))),
                Some(_) => Ok(Some(address.clone())),
                None => Err(format!("{address:?} is not HOST:PORT")),
            }
        }
    }
}

/// A URL, and its `host:port`.
fn locate(url: &str) -> Result<(Uri, String), String> {
    let wrong = || "the URL must begin with http:// or https:// and a host".to_owned();
    let uri: Uri = url.trim().replace(' ', "%20").parse().map_err(|_| wrong())?;
    let usual =
        [("http", 80), ("https", 443)].into_iter().find(|(scheme, _)| uri.scheme_str() == Some(scheme));
    let host = uri.host().filter(|host| !host.is_empty()).unwrap_or("localhost");
    let address = format!("{host}:{}", uri.port_u16().unwrap_or(usual.ok_or_else(wrong)?.1));
    Ok((uri, address))
}

impl Reach {
    /// Those of the addresses of a host that a check may reach.
    pub fn narrow(&self, found: Vec<SocketAddr>, caller: Option<IpAddr>) -> Result<Vec<SocketAddr>, String> {
        let Reach::CallerAnd(networks) = self else { return Ok(found) };
        // All addresses of this machine belong to a caller on loopback.
        let is_of =
            |caller: IpAddr, ip| caller == ip || (caller.is_loopback() && UdpSocket::bind((ip, 0)).is_ok());
        let is_allowed =
            |ip| networks.iter().any(|it| it.contains(&ip)) || caller.is_some_and(|it| is_of(it, ip));
        let allowed = Vec::from_iter(found.iter().copied().filter(|it| is_allowed(it.ip().to_canonical())));
        match found.first().filter(|_| allowed.is_empty()).map(SocketAddr::ip) {
            None => Ok(allowed),
            Some(ip) if ip.is_loopback() || ip.is_unspecified() => {
                Err("the cell cannot check localhost: run `bramah agent` on that host, or use the host's own address".into())
            }
            Some(ip) => Err(format!(
                "the cell may not check {ip}, because that is not the caller's address: add its network to \
                 `consul.check_networks`, or run `bramah agent`"
            )),
        }
    }
}

/// The files of an agent with which its checks speak TLS. They are read for each probe, so a renewal needs no restart.
#[derive(Clone, Debug)]
pub struct CheckTls {
    /// Without them, those of the system count.
    pub authorities: Option<PathBuf>,
    pub certificate: Option<CertificateFiles>,
}

impl CheckTls {
    /// Blocks while it reads the files.
    pub fn read(&self) -> Result<ClientConfig, TlsError> {
        let authorities = self.authorities.as_deref().map_or_else(system_authorities, roots)?;
        client_config(authorities, self.certificate.as_ref(), &[])
    }
}

pub struct Prober {
    pub reach: Reach,
    pub tls: Option<Arc<CheckTls>>,
    pub definition: Definition,
}

impl Prober {
    pub async fn probe(&self) -> Observed {
        let usual =
            if matches!(self.definition.probe, Probe::Script { .. }) { SCRIPT_TIMEOUT } else { TIMEOUT };
        let limit = self.definition.timeout.unwrap_or(usual);
        let address =
            address_of(&self.definition.probe).ok().flatten().unwrap_or_else(|| "the script".to_owned());
        let _place = PLACES.acquire().await;
        // Boxed, so that a check takes little memory between its probes.
        match tokio::time::timeout(limit, Box::pin(self.ask(&address))).await {
            Ok(Ok(observed)) => observed,
            Ok(Err(error)) => (Health::Critical, format!("{address}: {error}")),
            Err(_) => (Health::Critical, format!("{address}: no answer within {limit:?}")),
        }
    }

    async fn ask(&self, address: &str) -> Result<Observed, ProbeError> {
        match &self.definition.probe {
            Probe::Ttl => Err("a TTL check has no probe".into()),
            Probe::Script { command } => run(command, None, &[]).await,
            Probe::Http(http) => self.http(http.clone()).await,
            Probe::Tcp { tls, .. } => {
                self.connect(address, *tls, b"").await?;
                Ok((Health::Passing, format!("TCP connect {address}: Success")))
            }
            Probe::Grpc { service, tls, .. } => {
                let (health, status) =
                    probe_grpc(self.connect(address, *tls, b"h2").await?, *tls, address, service).await?;
                Ok((health, format!("gRPC check {address}: {status}")))
            }
        }
    }

    /// Connects to the very addresses that it has checked, so that a name cannot change in between.
    async fn connect(
        &self,
        address: &str,
        tls: bool,
        protocol: &[u8],
    ) -> Result<Box<dyn Stream>, ProbeError> {
        static VERIFYING: OnceCell<ClientConfig> = OnceCell::const_new();
        let Definition { caller, tls_server_name, tls_skip_verify, .. } = &self.definition;
        let allowed = self.reach.narrow(lookup_host(address).await?.collect(), *caller)?;
        let stream = TcpStream::connect(&allowed[..]).await?;
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host.trim_matches(['[', ']']));
        let name = if tls_server_name.is_empty() { host } else { tls_server_name };
        if !tls {
            return Ok(Box::new(stream));
        } else if *tls_skip_verify {
            return Ok(connect_unverified(stream, name, protocol).await?);
        }
        let read =
            async |files: Arc<CheckTls>| Ok::<_, ProbeError>(spawn_blocking(move || files.read()).await??);
        let of_system = || read(Arc::new(CheckTls { authorities: None, certificate: None }));
        let mut config = match &self.tls {
            Some(files) => read(Arc::clone(files)).await?,
            None => VERIFYING.get_or_try_init(of_system).await?.clone(),
        };
        config.alpn_protocols.extend((!protocol.is_empty()).then(|| protocol.to_vec()));
        let name = rustls_pki_types::ServerName::try_from(name.to_owned())?;
        Ok(Box::new(TlsConnector::from(Arc::new(config)).connect(name, stream).await?))
    }

    async fn http(&self, mut probe: HttpProbe) -> Result<Observed, ProbeError> {
        for _ in 0..=MAX_REDIRECTS {
            let (uri, address) = locate(&probe.url)?;
            let scheme = uri.scheme_str().unwrap_or_default();
            let authority = uri.authority().map_or("", |it| it.as_str());
            let stream = self.connect(&address, scheme == "https", b"http/1.1").await?;
            let (health, response) = probe_http(stream, request(&probe, &uri)?, MAX_OUTPUT_BYTES).await?;
            let follows = probe.follows_redirects && response.status().is_redirection();
            let Some(location) = response.headers().get(LOCATION).filter(|_| follows) else {
                // Everybody may read the output, so it has neither a password nor the query.
                let status = response.status();
                let body = String::from_utf8_lossy(response.body());
                return Ok((
                    health,
                    format!(
                        "HTTP {} {scheme}://{address}{}: {status} Output: {body}",
                        probe.method,
                        uri.path()
                    ),
                ));
            };
            probe.url = match location.to_str()? {
                url if url.starts_with("http://") || url.starts_with("https://") => url.to_owned(),
                url if url.starts_with("//") => format!("{scheme}:{url}"),
                path if path.starts_with('/') => format!("{scheme}://{authority}{path}"),
                name => format!(
                    "{scheme}://{authority}{}/{name}",
                    uri.path().rsplit_once('/').unwrap_or_default().0
                ),
            };
            if locate(&probe.url)?.0.host() != uri.host() {
                probe.headers = Default::default();
            }
            if response.status().as_u16() < 307 {
                (probe.method, probe.body) = ("GET".to_owned(), String::new());
            }
        }
        Err("too many redirects".into())
    }
}

fn request(probe: &HttpProbe, uri: &Uri) -> Result<Request<Bytes>, ProbeError> {
    let target = uri.query().map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path()));
    let mut request = Request::builder().method(&*probe.method).uri(target);
    for (name, values) in probe.headers.iter() {
        request = values.iter().fold(request, |request, value| request.header(name, value));
    }
    let mut request = request.body(Bytes::from(probe.body.clone()))?;
    let headers = request.headers_mut();
    let authority = uri.authority().map_or("", |it| it.as_str());
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if !user.is_empty() {
        let encoded = BASE64_STANDARD.encode(Vec::from_iter(percent_encoding::percent_decode_str(user)));
        headers.entry(http::header::AUTHORIZATION).or_insert(format!("Basic {encoded}").parse()?);
    }
    headers.entry(HOST).or_insert(host.parse()?);
    // Access logs are filtered by this name.
    headers.entry(USER_AGENT).or_insert(HeaderValue::from_static("Consul Health Check"));
    headers.entry(ACCEPT).or_insert(HeaderValue::from_static("text/plain, text/*, */*"));
    Ok(request)
}

/// Ends a script that has not finished, with its children.
struct Unfinished(Option<Pid>);

impl Drop for Unfinished {
    fn drop(&mut self) {
        let _ = self.0.map(|group| kill_process_group(group, Signal::KILL));
    }
}

/// Runs a program with some input and further variables. Its exit code gives the status.
pub async fn run(
    command: &[String],
    input: Option<&[u8]>,
    variables: &[(&str, &str)],
) -> Result<Observed, ProbeError> {
    let (program, arguments) = command.split_first().ok_or("it is not in the agent's configuration files")?;
    let mut command = tokio::process::Command::new(program);
    command
        .args(arguments)
        .process_group(0)
        .envs(variables.iter().copied())
        .stdin(if input.is_some() { Stdio::piped() } else { Stdio::null() })
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command.env_remove("NOTIFY_SOCKET");
    let mut child = command.spawn()?;
    let mut unfinished = Unfinished(child.id().and_then(|id| Pid::from_raw(id as i32)));
    let pipe = child.stdin.take();
    let writing = async {
        if let Some((mut pipe, input)) = pipe.zip(input) {
            // A program need not read its input.
            let _ = pipe.write_all(input).await;
        }
        Ok(())
    };
    let ((), output, errors) =
        tokio::try_join!(writing, beginning_of(child.stdout.take()), beginning_of(child.stderr.take()))?;
    let health = match child.wait().await?.code() {
        Some(0) => Health::Passing,
        Some(1) => Health::Warning,
        _ => Health::Critical,
    };
    unfinished.0.take();
    Ok((health, output + &errors))
}

async fn beginning_of(pipe: Option<impl AsyncRead + Unpin>) -> std::io::Result<String> {
    let mut beginning = Vec::new();
    if let Some(mut pipe) = pipe {
        (&mut pipe).take(MAX_OUTPUT_BYTES as u64).read_to_end(&mut beginning).await?;
        tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await?;
    }
    Ok(String::from_utf8_lossy(&beginning).into_owned())
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn the_cell_reaches_only_the_caller_and_the_allowed_networks() {
        let reach = Reach::CallerAnd(["10.1.0.0/16".parse().unwrap()].into());
        let narrow = |address: &str| reach.narrow(vec![address.parse().unwrap()], Some([10, 0, 0, 7].into()));
        assert!(narrow("10.0.0.7:80").is_ok() && narrow("[::ffff:10.1.2.3]:80").is_ok());
        assert!(narrow("10.0.0.8:80").unwrap_err().contains("consul.check_networks"));
        assert!(narrow("127.0.0.1:80").unwrap_err().contains("bramah agent"));
    }

    /// Answers each request with this head, and the request as the body.
    async fn mock(ip: &str, head: String) -> SocketAddr {
        let listener = TcpListener::bind((ip, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(stream.read_u8().await.unwrap());
                }
                stream
                    .write_all(&[format!("HTTP/1.1 {head}\r\n\r\n").into_bytes(), request].concat())
                    .await
                    .unwrap();
            }
        });
        address
    }

    #[tokio::test]
    async fn a_redirect_neither_leaves_the_reach_nor_takes_secrets_along() {
        let other = mock("127.0.0.2", "200 OK".into()).await;
        let first = mock("127.0.0.1", format!("302 Found\r\nlocation: http://{other}/")).await;
        let headers = [("X-Key".to_owned(), vec!["secret".to_owned()])].into();
        let http = HttpProbe {
            url: format!("http://{first}"),
            method: "GET".into(),
            headers,
            follows_redirects: true,
            body: "".into(),
        };
        let definition = Definition { probe: Probe::Http(http), ..Definition::default() };
        let (health, output) =
            Prober { reach: Reach::Anywhere, tls: None, definition: definition.clone() }.probe().await;
        assert!(
            health == Health::Passing && output.contains("Consul Health Check") && !output.contains("secret"),
            "{output}"
        );
        let reach = Reach::CallerAnd(["127.0.0.1/32".parse().unwrap()].into());
        assert_eq!(Prober { reach, tls: None, definition }.probe().await.0, Health::Critical);
    }
}
