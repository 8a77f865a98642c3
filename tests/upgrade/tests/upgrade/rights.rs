//! The ACL rule of the last release. All other tests of this suite also run under it.

use leasehold::{Session, Severity};
use leasehold_tests::verbs::{Everything, Refusals};
use leasehold_tests::{Server, acl};

use crate::fleet::PATIENCE;
use crate::releases::Release;

#[tokio::test]
async fn rule_of_the_last_release_allows_every_method() {
    let server = Server::start();
    acl::user_with(&server, "app", &Release::last().rule.join(" ")).await;
    let builder = Session::builder(acl::url(&server, "app")).unwrap().prefix("app:");
    let session = builder.connect_timeout(PATIENCE).connect().await.unwrap();
    assert_eq!(Everything::acquire(&session).await.use_all().await, Refusals::new());
    assert_eq!(acl::refused(&server, "app").await, ["toplevel info"], "it works without that");
    // The preflight also tries commands that the rule leaves out, and does without them.
    let report = session.preflight().await.unwrap();
    assert!(report.worst() < Severity::Problem, "{report}");
}
