# shellcheck shell=bash disable=SC2154 # tests/run defines the variables.
# The steps of tests/run other than `prepare` and `test`. Each returns 0 if it passed; `set -e` has no
# effect in them.

. tests/runner/javascript.sh

fmt() { bounded cargo fmt --all -- --check; }

# Builds what later steps need, with processors that have nothing else to do. Nothing is judged
# here: each step calls cargo again, which repeats what failed.
build_ahead() {
  set -m
  (
    chrt --idle --pid 0 "$BASHPID" || exit 0
    for step in "${steps[@]}"; do
      case $step in
        lint) clippy ;;
        doc) rustdoc ;;
        simulation) simulator_tests --no-run ;;
      esac || true
    done
  ) </dev/null >/dev/null 2>&1 &
  ahead_pid=$!
  set +m
}

# Waits until the builds of `build_ahead` have ended.
wait_for_builds() {
  [ -n "$ahead_pid" ] || return 0
  say "  waiting for the builds of this step and the later ones"
  wait "$ahead_pid" || true
  ahead_pid=''
}

clippy() { bounded cargo clippy --locked --workspace --all-targets -- -D warnings; }

lint() {
  lint_javascript || return 1
  wait_for_builds
  clippy || return 1
  if [ -n "$(gofmt -l tests/go 2>&1)" ]; then
    gofmt -d tests/go
    return 1
  fi
  cargo-deny --locked --log-level error check bans licenses sources || return 1
  actionlint .github/workflows/*.yml || return 1
  shellcheck -x .ci/{run,github} setup/*.sh tests/{run,examples,fresh,quickstart} tests/runner/*.sh examples/*/run \
    tests/go/build packaging/{build,check,helm,image,licenses,release,test,test-image} \
    packaging/debian/{postinst,prerm,postrm}
}

# Downloads the RustSec database, so its result can change without a commit.
advisories() { bounded cargo-deny --locked check advisories; }

# Not bounded: it includes a first build and the whole gate, whose steps are.
fresh() { tests/fresh; }

# `--examples` (there are none) asks for the features that tests need, so that the packages which
# `lint` has checked are not checked again.
rustdoc() {
  RUSTDOCFLAGS="${RUSTDOCFLAGS:-} -D warnings -A rustdoc::private_intra_doc_links" \
    bounded cargo doc --locked --workspace --no-deps --document-private-items --lib --examples
}

doc() { wait_for_builds && rustdoc; }

simulator_tests() {
  bounded cargo test --locked --quiet --workspace --test scripts --config crates/sim/optimised.toml "$@"
}

# Plays the scripts and the seeds, one test after the other, so that their printed times are true.
simulation() { wait_for_builds && simulator_tests -- --nocapture --test-threads 1 "$@"; }

program() { bounded cargo build --locked --quiet; }

# Checks that schemas and generated pages of the manual are up to date.
generated() {
  program || return 1
  local mainstay=$target/debug/mainstay page stale=0
  for page in metrics cli kinds configuration; do
    "$mainstay" generate "$page" | diff -u "docs/reference/$page.md" - || stale=1
  done
  "$mainstay" generate schemas --to "$scratch/schemas" && diff -ru schemas "$scratch/schemas" ||
    stale=1
  [ "$stale" -eq 0 ] || say "  stale: \`just update\` (or CONTRIBUTING.md, \"Generated files\") fixes it"
  return "$stale"
}

# Makes the package of the program that the tests have, and looks at what is in it.
package() {
  program || return 1
  bounded packaging/check "$target/debug/mainstay"
}

quickstart() {
  program || return 1
  MAINSTAY=$(realpath "$target/debug/mainstay") bounded tests/quickstart
}

examples() {
  program || return 1
  MAINSTAY=$(realpath "$target/debug/mainstay") bounded tests/examples
}

# Pictures of the web UI and of the dashboards, for people who change them.
pictures() {
  program || return 1
  MAINSTAY_PICTURES=$(realpath -m "$target/pictures") \
    bounded cargo test --locked --workspace --test integration -- page:: observe:: --skip idle --skip usual
}

# Plants each fault that the simulator knows, and prints the time until a random run finds it.
faults() {
  MAINSTAY_FAULTS=all simulation planted
}

torture() {
  MAINSTAY_TORTURE=${duration:-5m} cargo test --locked --workspace --test integration -- --nocapture cluster::torture
}

# Runs all fuzz targets with these options of the test harness, also after one has failed.
fuzz_targets() {
  local verdict=0 cargo=(cargo test --locked --workspace --no-fail-fast)
  "${cargo[@]}" --test fuzz -- --skip caps:: "$@" || verdict=1
  "${cargo[@]}" --lib -- fuzz:: "$@" || verdict=1
  return "$verdict"
}

# Divides the duration among the fuzz targets; the targets of one program share all processors.
fuzz() {
  local duration=${duration:-5m} seconds rounds threads seed=${MAINSTAY_FUZZ_SEED:-$((RANDOM * 32768 + RANDOM))}
  case ${duration: -1} in s) seconds=1 ;; m) seconds=60 ;; *) seconds=3600 ;; esac
  seconds=$((seconds * ${duration%?})) threads=$(nproc)
  if ! fuzz_targets --list >"$scratch/targets" 2>"$scratch/build.log"; then
    tail -n 200 "$scratch/build.log"
    return 1
  fi
  rounds=$(awk -v n="$threads" '/^[0-9]+ tests?, / { sum += int(($1 + n - 1) / n) } END { print sum }' \
    "$scratch/targets")
  seconds=$(((seconds + rounds - 1) / rounds))
  say "  seed $seed, $seconds s for each of $(grep -c ': test$' "$scratch/targets") targets"
  MAINSTAY_FUZZ_SEED=$seed MAINSTAY_FUZZ_SECONDS=$seconds \
    fuzz_targets --nocapture --test-threads "$threads" 2>&1 |
    grep --line-buffered -vE '^$|^ +(Running|Finished) |^running |^test result: ok'
}

# Replaces the program of each release on each machine of a cluster that works.
upgrade() {
  local release
  [ "${#releases[@]}" -gt 0 ] || mapfile -t releases < <(basename -a tests/stored/*/)
  for release in "${releases[@]}"; do upgrade_from "$release" || return 1; done
}

upgrade_from() {
  local release=$1 revision=$1 earlier=$target/tools/mainstay-$1 source=$scratch/release-$1
  if [ ! -x "$earlier" ]; then
    say "  building $release into $earlier"
    # A release is named by a commit, or by the version in its tag.
    [[ $release != *.* ]] || revision=v$release
    mkdir -p "$source" && git archive "$revision" | tar -x -C "$source" || return 1
    (cd "$source" && bounded cargo build --locked --quiet --target-dir target \
      --config 'profile.dev.package."*".opt-level=0') || return 1
    command install -D "$source/target/debug/mainstay" "$earlier" || return 1
    rm -rf "$source"
  fi
  say "  from $release"
  MAINSTAY_EARLIER=$(realpath "$earlier") \
    bounded cargo test --locked --workspace --test integration -- --nocapture machines_are_replaced
}
