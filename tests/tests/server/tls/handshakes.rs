//! Only a server that accepts connections gets more time for its handshakes. The simulation tests the rest of that rule.

use std::time::Duration;

use leasehold::Session;
use leasehold_tests::Authority;
use leasehold_tests::units::SECOND;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

const OUTAGE: Duration = Duration::from_secs(26);

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 0x16;

/// Accepts connections for a while without answering, and counts those that begin a handshake.
async fn hang(listener: &TcpListener, span: Duration, open: &mut Vec<TcpStream>) -> usize {
    let before = open.len();
    let accepting = async {
        while let Ok((mut stream, _)) = listener.accept().await {
            if stream.read_u8().await.is_ok_and(|first| first == HANDSHAKE) {
                open.push(stream);
            }
        }
    };
    timeout(span, accepting).await.expect_err("the listener works");
    open.len() - before
}

/// Counts a session's handshakes in the 9 s that follow a long outage.
async fn handshakes_after_outage(is_black_hole: bool) -> std::io::Result<usize> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    let listener = socket.listen(1)?;
    let address = listener.local_addr()?;
    // Linux ignores further connections until these are accepted.
    let backlog = [TcpStream::connect(address).await?, TcpStream::connect(address).await?];
    drop(backlog);
    let client = Authority::new().client(&format!("rediss://{address}/"));
    let _session = Session::builder(&client).and_then(|it| it.connect_lazy()).expect("valid");
    let mut open = Vec::new();
    if is_black_hole {
        sleep(OUTAGE).await;
    } else {
        hang(&listener, OUTAGE, &mut open).await;
    }
    Ok(hang(&listener, 9 * SECOND, &mut open).await)
}

#[tokio::test]
async fn black_hole_does_not_extend_handshakes() {
    let counts = tokio::try_join!(handshakes_after_outage(false), handshakes_after_outage(true));
    let (after_hanging, after_black_hole) = counts.unwrap();
    assert!(after_hanging <= 2 && after_black_hole >= 5, "{after_hanging}, {after_black_hole}");
}
