//! The example of `Semaphore::pause`.

use std::time::Duration;

use leasehold_semaphore::{PauseError, Semaphore};
use leasehold_tests::scenarios::Kind;
use leasehold_tests::units::{HOUR, MINUTE, SECOND};

use super::{assert_is_tested, code_blocks, semaphore};
use crate::client::{HAND_OVER, play};

async fn back_off(vendor: &Semaphore, retry_after: Duration) -> Result<(), PauseError> {
    if vendor.usage().await?.resumes_in.unwrap_or_default() < retry_after {
        vendor.pause(retry_after).await?;
    }
    Ok(())
}

#[test]
fn method_shows_the_tested_code() {
    let source = include_str!("../../../../crates/leasehold-semaphore/src/semaphore/pause.rs");
    let page = source.replace("    /// ", "").replace("    ///", "");
    assert_is_tested(code_blocks(&page, "")[0], include_str!("back_off.rs"));
}

#[test]
fn back_off_only_lengthens_a_pause() {
    play(Kind::OnePermit, async |rig| {
        let vendor = semaphore(&rig.client().await, "vendor", 4);
        let operator = semaphore(&rig.client().await, "vendor", 4);
        let assert_pause = async |retry_after, expected| {
            back_off(&vendor, retry_after).await.unwrap();
            let left = operator.usage().await.unwrap().resumes_in.unwrap_or_default();
            assert!(left.abs_diff(expected) <= HAND_OVER, "{left:?}, not {expected:?}");
        };
        for retry_after in [Duration::ZERO, SECOND, MINUTE] {
            assert_pause(retry_after, retry_after).await;
        }
        operator.pause(HOUR).await.unwrap();
        assert_pause(SECOND, HOUR).await;
        operator.resume().await.unwrap();
    });
}
