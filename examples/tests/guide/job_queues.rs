use std::time::Duration;

use leasehold::queue::{Delivery, Failure};
use leasehold::{JobQueue, Session};
use tokio::signal::unix::{SignalKind, signal};

#[derive(serde::Serialize, serde::Deserialize)]
enum Event {
    Created { invoice: u64 },
    Paid { invoice: u64 },
}

#[tokio::main]
pub(crate) async fn start() -> Result<(), Box<dyn std::error::Error>> {
    let mut terminated = signal(SignalKind::terminate())?;
    let session = Session::connect(crate::url()).await?;
    let queue = JobQueue::new(&session, "webhooks")?.on_error(|error| eprintln!("{error}"));

    // Any process can push. A web service would do it in its handlers.
    let created = serde_json::to_vec(&Event::Created { invoice: 17 })?;
    queue.push_once("acme", "invoice-17-created", created).await?;
    let paid = serde_json::to_vec(&Event::Paid { invoice: 17 })?;
    queue.push_once("acme", "invoice-17-paid", paid).await?;

    let client = reqwest::Client::builder()
        .no_proxy()
        .timeout(Duration::from_secs(10))
        .redirect(reqwest::redirect::Policy::none()) // A redirect could turn the POST into a GET.
        .build()?;
    tokio::select! {
        ended = queue.work(256, async move |job| deliver(&client, &job).await) => ended?,
        _ = terminated.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    Ok(session.drain(Duration::from_secs(crate::seconds())).await?) // Running jobs finish.
}

async fn deliver(client: &reqwest::Client, job: &Delivery) -> Result<(), Failure> {
    // Retrying would not make the payload readable.
    let text = match serde_json::from_slice(job.payload()).map_err(Failure::permanent)? {
        Event::Created { invoice } => format!("invoice {invoice} was created"),
        Event::Paid { invoice } => format!("invoice {invoice} was paid"),
    };
    let receiver = crate::argument(2); // Look up the address of the customer `job.key()`.
    let request = client.post(format!("{receiver}/{}", job.key())).body(text);
    let id = format!("{}/{}", job.key(), job.id());
    let sent = request.header("idempotency-key", id).send().await;
    // Errors are logged and stored, and a URL may contain a secret.
    match sent.map_err(reqwest::Error::without_url)?.status() {
        status if status.is_success() => Ok(()),
        status if status == 410 => Err(Failure::permanent("the receiver is gone")),
        status if status == 429 => Err(Failure::retry_after(Duration::from_secs(30), "throttled")),
        status => Err(format!("the receiver answered {status}").into()),
    }
}
