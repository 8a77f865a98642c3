use leasehold::{FencingToken, Mutex, Session};

#[tokio::main]
pub(crate) async fn start() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::var("REDIS_URL").map_err(|_| "set REDIS_URL")?;
    Session::run(&url, async |session| {
        let guard = Mutex::new(&session, "order:42")?.acquire().await?; // waits up to 5 s
        guard.while_held(pay(guard.fencing_token())).await?; // an error if the lock is lost
        Ok(()) // dropping the guard releases the lock
    })
    .await
}

async fn pay(token: FencingToken) {
    crate::cancellable_work().await; // stands for your work
    println!("order 42 paid, fencing token {token}");
}
