//! The two commands of the README are written for macOS too, which has bash 3.2 and the tools of BSD.
//!
//! Neither Debian nor conda-forge has that bash. So the scripts run under the first bash on `PATH`, and are searched for
//! what only newer ones have.

use std::path::Path;
use std::process::Command;

use super::{run, script, write_program};

/// All that `scripts/demo` and `scripts/test` run without arguments.
const SCRIPTS: [&str; 6] = ["demo", "test", "with-redis", "lib.sh", "packages.sh", "server.sh"];

/// Features of bash 4 and 5, separated by commas. Before 4.4, an empty array also counts as unset.
const NEWER_BASH: &str = "mapfile,readarray,coproc,declare -A,local -A,declare -g,declare -n,local -n,wait -n,[[ -v,\
    [-1],[-2],^},@Q},@U},@L},|&,&>>,;&,exec {,%(,BASHPID,EPOCH,SRANDOM,globstar,lastpipe,inherit_errexit,=()";

const GNU_TOOLS: &str = "sed -i,sed -r,grep -P,grep -oP,readlink -f,realpath,stat -c,date -d,%N,timeout ,nproc,\
    setsid,flock,tac ,sort -V,xargs -r,head -n -,mktemp -p,mktemp --,cp --,env --,ln -r,sha256sum,/proc/";

#[test]
fn readme_scripts_keep_to_old_bash_and_bsd_tools() {
    // The last one ends `${name,}`.
    let refused: Vec<_> = NEWER_BASH.split(',').chain(GNU_TOOLS.split(',')).chain([",}"]).collect();
    for name in SCRIPTS {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts").join(name);
        let text = std::fs::read_to_string(file).unwrap();
        for line in text.lines().map(str::trim).filter(|line| !line.starts_with('#')) {
            let found = refused.iter().find(|it| line.contains(**it));
            assert_eq!(found, None, "scripts/{name}: {line}");
            let has_timeout = line.contains("read ") && line.contains(" -t ");
            assert!(!has_timeout, "bash 3.2 takes this timeout for the end: {line}");
            let has_braces = line.replace("${", "").contains('{');
            let is_local_array = line.starts_with("local ") && line.contains("=(");
            assert!(!(is_local_array && has_braces), "bash 3.2 misreads these braces: {line}");
        }
    }
}

/// It is silent for longer than the scripts wait for a line.
const CARGO: &str = r#"case "$*" in *--no-run* | build*) printf '    Building [=> ] 1/2: a\r' >&2; exit ;; esac
    echo "     Running tests/suite.rs (target/debug/deps/suite-0123)"
    echo "running 2 tests"
    case "$*" in *--doc*) sleep 1.2 ;; esac
    echo "test a ... ok"
    echo "test b ... ignored, it needs Linux"
    echo "test result: ok. 1 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.25s""#;

#[test]
fn readme_scripts_run_with_a_stand_in_for_cargo() {
    let folder = tempfile::tempdir().unwrap();
    write_program(&folder.path().join("cargo"), CARGO);
    write_program(&folder.path().join("debug/flash_sale"), "echo \"$REDIS_URL\"");
    let output_of = |name| {
        let (text, status) =
            run(script(name, folder.path(), &[]).env("CARGO_TARGET_DIR", folder.path()));
        assert_eq!(status, Some(0), "{name}: {text}");
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    assert!(output_of("demo").starts_with("redis://127.0.0.1:"));
    let text = output_of("test");
    for line in ["suite 1 passed, 0 failed 0.25s", "b ... ignored, it needs Linux"] {
        assert_eq!(text.matches(line).count(), 4, "{text}");
    }
    assert!(text.ends_with("4 passed, 0 failed"), "{text}");
}

/// Runs a scenario of this suite in another process, under this `ulimit`.
fn scenario_under(limit: &str) -> (String, Option<i32>) {
    let test = "scenarios::waiting::waiters_acquire_in_order_of_arrival";
    let script = format!("ulimit {limit} && \"$0\" --test-threads=2 {test}");
    run(Command::new("sh").args(["-c", &script]).arg(std::env::current_exe().expect("a path")))
}

#[test]
fn helpers_raise_the_file_limit_or_name_it() {
    let (text, status) = scenario_under("-Sn 64");
    assert!(status == Some(0) && text.contains("1 passed"), "{text}");
    let (text, status) = scenario_under("-n 64");
    assert!(status != Some(0) && text.contains("the hard limit is 64"), "{text}");
}
