use axum::{Router, body::Bytes, extract::Request, http::request::Parts, middleware::map_request};

/// Pass the router with its limit. If you raise `DefaultBodyLimit`, add that layer last.
fn read_bodies_first(router: Router) -> Router {
    let read = async |head: Parts, body: Bytes| Request::from_parts(head, body.into());
    router.layer(map_request(read))
}
