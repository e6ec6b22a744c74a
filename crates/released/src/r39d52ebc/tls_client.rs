//! A complete application that uses a cell over TLS. Run it in the folder with the certificates of `docs/tls.md`.

use bramah_client::Client;

#[tokio::main]
async fn main() -> Result<(), bramah_client::Error> {
    let client = Client::builder()
        .addresses(["10.0.0.1:7501", "10.0.0.2:7501", "10.0.0.3:7501"])
        .tls_ca("ca.pem")
        .tls_cert("alice.pem", "alice.pem") // The certificate and its key.
        .connect()
        .await?;
    println!("visitor {}", client.counter("/visits").increment(1).await?);
    Ok(())
}
