//! One session with many runtimes, some of which are blocked, idle or ended, and calls without any runtime.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use leasehold::{
    AcquireError, AdoptError, Any, BackendErrorKind, ConnectError, ExtendError, Guard, Latch,
    LockOptions, Mutex, Session,
};
use leasehold_simulation::drop_after;
use leasehold_tests::observe::{PttlSampler, connections, dropped_after};
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{TIMEOUT, hash_of, keys_left, session, session_with_timeout};
use leasehold_tests::session_lock::Lock;
use leasehold_tests::units::{MS, SECOND};
use leasehold_tests::{FaultProxy, Pick, Server, eventually};
use leasehold_tower::{PermitLayer, Semaphore};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tower::{BoxError, Layer, ServiceExt, service_fn};

fn current_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}

fn multi_thread(workers: usize) -> Runtime {
    Builder::new_multi_thread().worker_threads(workers).enable_all().build().expect("a runtime")
}

fn lock(session: &Session, name: &str) -> Lock {
    Kind::Mutex.lock(session, name, LockOptions::default().max_wait(TIMEOUT))
}

/// Acquires, waits, extends, releases and drops.
async fn use_lock(session: &Session, name: &str) {
    let lock = lock(session, name);
    let guard = lock.acquire().await.expect("it is free");
    let next = lock.waiter(1).await;
    guard.extend(SECOND).await.expect("an extension");
    guard.release().await.expect("still held");
    drop(next.await.expect("no panic inside"));
    lock.acquire().await.expect("the drop released it").release().await.expect("still held");
}

#[test]
fn session_outlives_the_runtimes_that_use_it() {
    let server = Server::start();
    let session = current_thread().block_on(session(&server.url()));
    let renewed = Kind::Mutex.lock(&session, "renewed", LockOptions::default().lease(4 * SECOND));
    let renewed = current_thread().block_on(renewed.acquire()).unwrap();
    for runtime in [current_thread(), multi_thread(1), multi_thread(4), current_thread()] {
        runtime.block_on(use_lock(&session, "a"));
    }
    // Now there is no runtime at all, but the lock is still renewed.
    std::thread::sleep(6 * SECOND);
    assert!(renewed.is_held());
    current_thread().block_on(renewed.release()).unwrap();
}

#[test]
fn session_serves_many_runtimes_at_once() {
    let server = Server::start();
    let session = current_thread().block_on(session(&server.url()));
    std::thread::scope(|scope| {
        for thread in 0..4 {
            let session = &session;
            scope.spawn(move || {
                for _ in 0..5 {
                    current_thread().block_on(use_lock(session, &format!("thread {thread}")));
                }
            });
        }
    });
}

/// This uses more runtimes than most processes have threads.
#[test]
fn each_runtime_keeps_its_connection() {
    let server = Server::start();
    let session = current_thread().block_on(session(&server.url()));
    let lock = lock(&session, "a");
    let runtimes: Vec<_> = (0..70).map(|_| current_thread()).collect();
    let count = || {
        for runtime in &runtimes {
            runtime.block_on(async { lock.acquire().await.unwrap().release().await.unwrap() });
        }
        current_thread().block_on(connections(&server))
    };
    assert_eq!(count(), count());
}

/// Each runtime has its own connection. Replies on one do not prove that the other works.
#[test]
fn silent_connection_is_replaced_while_another_works() {
    let server = Server::start();
    let proxy = FaultProxy::to(&server);
    let (working, silent) = (current_thread(), current_thread());
    let (session, _) = working.block_on(session_with_timeout(proxy.url(), 300 * MS));
    let acquire_and_release = async |name| {
        lock(&session, name).acquire().await.unwrap().release().await.unwrap();
    };
    silent.block_on(acquire_and_release("a"));
    proxy.drop_replies(Pick::next(1).containing(hash_of("acquire")));
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            silent.block_on(acquire_and_release("a"));
            done.store(true, Ordering::Relaxed);
        });
        let lost = async || proxy.replies_dropped() == 1;
        working.block_on(eventually(TIMEOUT, "its reply is lost", lost));
        while !done.load(Ordering::Relaxed) {
            working.block_on(acquire_and_release("b"));
        }
    });
}

/// An idle runtime was about to open the connection, but nobody runs it any more.
#[test]
fn idle_runtime_does_not_block_connecting() {
    let server = Server::start();
    let proxy = FaultProxy::to(&server);
    let (idle, other) = (current_thread(), current_thread());
    let session = other.block_on(session(proxy.url()));
    let lock = lock(&session, "a");
    proxy.cut();
    proxy.black_hole(true);
    // This call notices the broken connection, so the next one has to open a new one.
    let times_out = async { tokio::time::timeout(300 * MS, lock.acquire()).await.is_err() };
    assert!(other.block_on(times_out));
    let (stuck, before) = (lock.clone(), proxy.connections());
    let task = idle.spawn(async move { stuck.acquire_within(6 * TIMEOUT).await.map(drop) });
    let connects = async || proxy.connections() > before;
    idle.block_on(eventually(TIMEOUT, "it connects", connects));
    proxy.black_hole(false);
    drop(other.block_on(lock.acquire_within(TIMEOUT)).unwrap());
    assert!(!task.is_finished());
}

#[test]
fn holds_outlast_blocked_runtimes() {
    for runtime in [current_thread(), multi_thread(2)] {
        let server = Server::start();
        let session = runtime.block_on(session(&server.url()));
        let names = ["a", "b"];
        let guards = names.map(|name| {
            let lock = Kind::Mutex.lock(&session, name, LockOptions::default().lease(4 * SECOND));
            runtime.block_on(lock.acquire()).unwrap()
        });
        let sampler = PttlSampler::of_holds(&server, names, 10 * MS);
        let blocked = [(), ()].map(|()| runtime.spawn(async { std::thread::sleep(6 * SECOND) }));
        for task in blocked {
            runtime.block_on(task).unwrap();
        }
        assert!(guards.iter().all(Guard::is_held));
        let sampled = sampler.stop();
        assert_eq!((sampled.missing, sampled.endless), (0, 0), "{sampled:?}");
    }
}

#[test]
fn guard_can_end_anywhere() {
    let (runtime, server) = (multi_thread(2), Server::start());
    let session = runtime.block_on(session(&server.url()));
    let lock = lock(&session, "a");
    let next_to_an_idle_runtime = |guard: Guard<Any>| {
        let idle = current_thread();
        idle.block_on(async { tokio::task::yield_now().await });
        drop(guard);
    };
    type End<'a> = &'a dyn Fn(Guard<Any>);
    let ends: [(&str, End<'_>); 8] = [
        ("in a task", &|guard| {
            runtime.block_on(runtime.spawn(async move { drop(guard) })).unwrap()
        }),
        ("on a thread", &|guard| std::thread::spawn(move || drop(guard)).join().unwrap()),
        ("in a runtime without I/O and timers", &|guard| {
            Builder::new_current_thread().build().unwrap().block_on(async move { drop(guard) });
        }),
        ("while unwinding", &|guard| {
            let section = async move {
                let _guard = guard;
                panic!("this panic is part of the test");
            };
            assert!(runtime.block_on(runtime.spawn(section)).unwrap_err().is_panic());
        }),
        ("in an aborted task", &|guard| {
            let section = runtime.spawn(async move {
                let _guard = guard;
                std::future::pending::<()>().await;
            });
            section.abort();
            assert!(runtime.block_on(section).unwrap_err().is_cancelled());
        }),
        ("with its runtime", &|guard| {
            let ending = multi_thread(1);
            drop(ending.spawn(async move {
                let _guard = guard;
                std::future::pending::<()>().await;
            }));
            ending.shutdown_timeout(TIMEOUT);
        }),
        ("next to an idle runtime", &next_to_an_idle_runtime),
        ("in another runtime", &|guard| current_thread().block_on(guard.release()).unwrap()),
    ];
    for (place, end) in ends {
        let guard = runtime.block_on(lock.acquire()).unwrap();
        end(guard);
        // The timeout is much shorter than the lease of 30 s, so the lock was released.
        let released = async || session.statistics().tracked == 0;
        runtime.block_on(eventually(TIMEOUT, place, released));
        let next = runtime.block_on(lock.try_acquire()).unwrap().expect(place);
        runtime.block_on(next.release()).unwrap();
    }
    assert_eq!(runtime.block_on(keys_left(&server)), [""; 0]);
}

/// The runtime of the connection is blocked immediately after the first poll of the release.
#[test]
fn dropped_release_works_beside_a_blocked_runtime() {
    let (control, blocked, server) = (multi_thread(1), current_thread(), Server::start());
    let session = blocked.block_on(session(&server.url()));
    let lock = lock(&session, "a");
    let guard = blocked.block_on(lock.acquire()).unwrap();
    let (unblock, unblocked) = std::sync::mpsc::channel::<()>();
    let busy = std::thread::spawn(move || {
        blocked.block_on(async {
            drop(dropped_after(1, guard.release()).await);
            unblocked.recv().unwrap();
        });
    });
    let released = async || keys_left(&server).await.is_empty();
    control.block_on(eventually(TIMEOUT, "it is released", released));
    unblock.send(()).unwrap();
    busy.join().unwrap();
}

/// The calls of a group wait until their thread has run its other tasks. Here the next one blocks it.
#[test]
fn blocked_thread_does_not_keep_the_calls_of_other_tasks() {
    let (runtime, server) = (multi_thread(2), Server::start());
    // A second copy of a call would wake the group too.
    let (session, _) = runtime.block_on(session_with_timeout(&server.url(), 2 * TIMEOUT));
    runtime.block_on(use_lock(&session, "scripts"));
    let [(occupied, is_occupied), (blocked, is_blocked), (done, is_done)] =
        [(); 3].map(|()| std::sync::mpsc::channel::<()>());
    // Until the first thread is blocked, the other one must not take over any of its tasks.
    runtime.spawn(async move {
        occupied.send(()).unwrap();
        is_blocked.recv().unwrap();
    });
    is_occupied.recv().unwrap();
    let calling = runtime.spawn(async move {
        let blocking = tokio::spawn(async move {
            blocked.send(()).unwrap();
            is_done.recv_timeout(TIMEOUT)
        });
        let (a, b) = (lock(&session, "a"), lock(&session, "b"));
        let guards = tokio::try_join!(a.acquire(), b.acquire());
        let was_blocked = done.send(()).is_ok() && blocking.await.unwrap().is_ok();
        (guards.is_ok(), was_blocked)
    });
    assert_eq!(runtime.block_on(calling).unwrap(), (true, true));
}

/// Waits in other runtimes continue.
#[test]
fn latch_waits_end_with_their_runtime() {
    let (runtime, ending, server) = (multi_thread(1), current_thread(), Server::start());
    let session = runtime.block_on(session(&server.url()));
    let latch = Latch::new(&session, "a").unwrap();
    runtime.block_on(latch.arm(1)).unwrap();
    let [continues, ends] = [&runtime, &ending].map(|runtime| {
        let latch = latch.clone();
        runtime.spawn(async move { latch.wait().await })
    });
    let both = async || session.statistics().listening == 2;
    ending.block_on(eventually(TIMEOUT, "both wait", both));
    drop(ending);
    assert!(runtime.block_on(ends).unwrap_err().is_cancelled());
    runtime.block_on(latch.count_down()).unwrap();
    runtime.block_on(continues).unwrap().unwrap();
}

/// Polls a future once, outside of any runtime. Panics if it is not ready.
fn without_runtime<F: Future>(future: F) -> F::Output {
    let mut future = Box::pin(future);
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    match future.as_mut().poll(&mut context) {
        std::task::Poll::Ready(output) => output,
        std::task::Poll::Pending => panic!("it waits, but there is no runtime to wake it"),
    }
}

#[test]
fn calls_without_a_runtime_are_refused() {
    let (runtime, server) = (current_thread(), Server::start());
    let session = runtime.block_on(session(&server.url()));
    let mutex = Mutex::new(&session, "a").unwrap();
    let guard = runtime.block_on(mutex.acquire()).unwrap();
    let other = runtime.block_on(lock(&session, "b").acquire()).unwrap();
    drop(runtime);
    assert!(matches!(
        without_runtime(Session::connect(&server.url())),
        Err(ConnectError::NoRuntime)
    ));
    let acquired = without_runtime(mutex.acquire());
    let Err(AcquireError::Backend { source, .. }) = acquired else { panic!("{acquired:?}") };
    assert_eq!(source.kind(), BackendErrorKind::NoRuntime);
    let adopted = without_runtime(mutex.adopt(guard.owner()));
    let Err(AdoptError::Backend { source, .. }) = adopted else { panic!("{adopted:?}") };
    assert_eq!(source.kind(), BackendErrorKind::NoRuntime);
    let extended = without_runtime(guard.extend(SECOND));
    let Err(ExtendError::Backend { source, .. }) = extended else { panic!("{extended:?}") };
    assert_eq!(source.kind(), BackendErrorKind::NoRuntime);
    let latch = Latch::new(&session, "a").unwrap();
    assert!(without_runtime(latch.wait()).unwrap_err().to_string().contains("runtime"));
    let error = without_runtime(mutex.is_locked()).unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::NoRuntime);
    // The session has its own thread, which releases both locks.
    drop(guard);
    without_runtime(other.release()).unwrap_err();
    let released = async || keys_left(&server).await.is_empty();
    current_thread().block_on(eventually(TIMEOUT, "both are released", released));
}

/// The first task begins to wait on a runtime that then stands still, or ends.
#[test]
fn passing_mutex_needs_no_other_runtime() {
    let server = Server::start();
    let (idle, running) = (current_thread(), current_thread());
    let session = running.block_on(session(&server.url()));
    let lock = Mutex::new(&session, "a").unwrap().passing();
    // The session's thread could acquire a free lock before the first poll has returned.
    let taken = running.block_on(Mutex::new(&session, "a").unwrap().acquire()).unwrap();
    let mut first = Box::pin(lock.acquire_within(TIMEOUT));
    let polled = std::future::poll_fn(|context| first.as_mut().poll(context).is_pending().into());
    assert!(idle.block_on(polled));
    running.block_on(taken.release()).unwrap();
    let use_lock = async || lock.acquire_within(TIMEOUT).await.unwrap().release().await.unwrap();
    running.block_on(use_lock());
    idle.block_on(async { first.await.unwrap().release().await.unwrap() });
    drop(idle);
    running.block_on(use_lock());
}

/// Tasks of three runtimes with two threads each pass one mutex to each other.
#[test]
fn passing_mutex_excludes_tasks_of_many_threads() {
    let server = Server::start();
    let session = current_thread().block_on(session(&server.url()));
    let lock = Mutex::new(&session, "a").unwrap().passing();
    let last = std::sync::Arc::new(std::sync::Mutex::new(None));
    let runtimes = [(); 3].map(|()| multi_thread(2));
    let tasks = runtimes.iter().cycle().take(12).map(|runtime| {
        let (lock, last) = (lock.clone(), last.clone());
        runtime.spawn(async move {
            for _ in 0..500 {
                let guard = lock.acquire_within(TIMEOUT).await.unwrap();
                let token = Some(guard.fencing_token());
                assert!(std::mem::replace(&mut *last.lock().unwrap(), token) < token);
                tokio::task::yield_now().await;
                assert_eq!(*last.lock().unwrap(), token, "another task has had the lock");
                guard.release().await.unwrap();
            }
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        runtimes[0].block_on(task).expect("no panic inside");
    }
}

/// The layer sends this release over the connection of the caller's runtime, which then stops running.
#[test]
fn permit_is_released_beside_an_idle_runtime() {
    let server = Server::start();
    let idle = current_thread();
    let session = idle.block_on(Session::connect(&server.url())).unwrap();
    let options = LockOptions::default().max_waiters(0).lease(600 * SECOND);
    let semaphore = Semaphore::with_options(&session, "a", 1, options).unwrap();
    let layer = PermitLayer::new(|(): &()| semaphore.many(1));
    let service = layer.layer(service_fn(async |()| Ok::<_, BoxError>(())));
    idle.block_on(service.oneshot(())).unwrap();
    let is_free = async || semaphore.usage().await.unwrap().used == 0;
    current_thread().block_on(eventually(TIMEOUT, "the worker releases it", is_free));
}

/// The lease is far longer than the test waits.
#[test]
fn blocked_or_ended_runtime_strands_no_passing_permit() {
    let (server, observer) = (Server::start(), current_thread());
    let session = observer.block_on(session(&server.url()));
    let options = LockOptions::default().lease(600 * SECOND).wait_forever();
    let semaphore = Semaphore::with_options(&session, "a", 1, options).unwrap();
    for (waiters, ends) in [(0, false), (0, true), (1000, false), (1000, true)] {
        let (runtime, passing) = (current_thread(), semaphore.passing(100 * MS));
        runtime.block_on(async {
            let _permit = passing.acquire().await.unwrap();
            for _ in 0..waiters {
                tokio::spawn(passing.acquire());
            }
            tokio::time::sleep(10 * MS).await;
        });
        let _blocked = (!ends).then_some(runtime);
        for _ in 0..3 {
            let permit = observer.block_on(semaphore.acquire_within(TIMEOUT)).unwrap();
            observer.block_on(permit.release()).unwrap();
        }
    }
}

/// The asks need a connection on the session's runtime. The server refuses it for longer than the response timeout.
#[tokio::test]
async fn passing_requests_use_their_own_connection_while_the_server_is_full() {
    let server = Server::start();
    let semaphore = Semaphore::new(&session(&server.url()).await, "a", 3).unwrap();
    semaphore.acquire().await.unwrap().release().await.unwrap();
    let mut operator = server.connection().await;
    let mut allow = async |clients: u32| {
        let mut command = redis::cmd("CONFIG");
        command.arg("SET").arg("maxclients").arg(clients).exec_async(&mut operator).await.unwrap();
    };
    allow(1).await;
    let passing = semaphore.passing(500 * MS);
    for _ in 0..60 {
        passing.acquire_within(TIMEOUT / 4).await.unwrap().release().await.unwrap();
        tokio::time::sleep(TIMEOUT / 100).await;
    }
    allow(100).await;
    let is_passed_on = async || {
        passing.acquire_within(TIMEOUT).await.unwrap().release().await.unwrap();
        semaphore.usage().await.unwrap().used > 0
    };
    eventually(TIMEOUT, "permits are passed on again", is_passed_on).await;
}

/// A third of the acquires are dropped after a few polls.
#[test]
fn threads_race_for_passing_permits() {
    let server = Server::start();
    multi_thread(4).block_on(async {
        let sessions = [session(&server.url()).await, session(&server.url()).await];
        let (running, mut tasks) = (Arc::new(AtomicU32::new(0)), JoinSet::new());
        for session in sessions.iter().cycle().take(32) {
            let semaphore = Semaphore::new(session, "a", 3).unwrap().passing(10 * MS);
            let running = running.clone();
            tasks.spawn(async move {
                for round in 0..600 {
                    let polls = if round % 3 == 0 { round % 4 + 1 } else { u32::MAX };
                    let acquired = drop_after(polls, semaphore.acquire_within(TIMEOUT)).await;
                    let Some(_permit) = acquired.transpose().unwrap() else { continue };
                    assert!(running.fetch_add(1, Ordering::SeqCst) < 3);
                    tokio::task::yield_now().await;
                    running.fetch_sub(1, Ordering::SeqCst);
                }
            });
        }
        tasks.join_all().await;
        let is_done = async || sessions.iter().all(|it| it.statistics().tracked == 0);
        eventually(TIMEOUT, "nothing is left", is_done).await;
    });
}
