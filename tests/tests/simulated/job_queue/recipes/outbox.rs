use leasehold::JobQueue;
use leasehold::queue::PushError;

type Error = Box<dyn std::error::Error + Send + Sync>;

struct Row {
    job_id: String,
    key: String,
    body: Vec<u8>,
}

/// Runs the two statements above.
trait Outbox {
    async fn oldest_except(&self, keys: &[String]) -> Result<Vec<Row>, Error>;
    async fn delete(&self, job_id: &str) -> Result<(), Error>;
}

async fn relay(outbox: &impl Outbox, queue: &JobQueue) -> Result<(), Error> {
    let mut skipped = Vec::new();
    let mut relayed = 0;
    // A pass ends even if rows keep coming, so the skipped keys get another chance.
    while relayed < 10_000 {
        let rows = outbox.oldest_except(&skipped).await?;
        if rows.is_empty() {
            break;
        }
        for row in rows {
            if skipped.contains(&row.key) {
                continue;
            }
            match queue.push_once(&row.key, &row.job_id, &row.body).await {
                Ok(_) => {
                    outbox.delete(&row.job_id).await?;
                    relayed += 1;
                }
                Err(PushError::KeyFull { .. }) => skipped.push(row.key),
                Err(error @ (PushError::TooLarge { .. } | PushError::Config(_))) => {
                    eprintln!("row {} holds up its key: {error}", row.job_id);
                    skipped.push(row.key);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}
