# shellcheck shell=bash disable=SC2034,SC2154 # The variables belong to tests/run.
# The step `test` of tests/run: builds the test binaries once, and runs the selected suites in two
# lanes. One lane computes; the other mostly waits for containers and servers.

# The suite `e2e`: the main paths with Docker. Each test also belongs to a long suite.
readonly E2E_TESTS=(
  cluster::backup::cluster_restores_from_backup_without_restarting_pods
  cluster::canary::canary_with_errors_is_aborted_and_a_blue_green_release_is_promoted
  cluster::container_output::output_stays_in_the_cluster_unless_it_is_published
  cluster::drill::cluster_rebuilt_from_a_git_clone_adopts_running_pods
  cluster::ingress::ingress_serves_on_every_node_during_rollouts_and_server_outage
  cluster::replication::faults::acknowledged_writes_survive_the_leader_and_all_pods
  cluster::servers::leader_failover_mid_rollout_takes_three_seconds_and_recreates_no_pods
  cluster::services::services_are_reachable_from_everywhere
  cluster::source::failed_rollout_is_reverted_automatically
  cluster::volumes::pvc_data_is_retained_until_deletion_is_approved
  cluster::workloads::pods_get_the_env_volumes_resources_and_probes_of_their_spec
  page::every_view_shows_the_cluster_and_a_push_appears_without_a_reload
  pods::pod_lifecycle_covers_crash_adoption_and_cleanup
)
# Unit tests that the suite `unit` leaves to the suite `system`, by parts of their names.
readonly SYSTEM_TESTS=(
  # They take long.
  fuzz:: a_silent_https_remote_
  # They need root.
  net_tests:: glibc_resolves_ fs_group_ sub_path repository_owned_by_another_user_
  # They need a tool of `prepare`.
  tests::signing:: remotes::ssh_ _from_nginx _promtool flux_and_argo_cd_metrics_ _a_real_prometheus
  sops_decrypts_ _installed_sops_ _may_be_fully_encrypted
)

# Builds the test binaries. Each line of `binaries` is a target's name, its directory and its path.
build_tests() {
  local targets=(--tests)
  [ "${suites[*]}" != unit ] || targets=(--lib --test scripts)
  if ! bounded cargo test --locked --workspace --no-run "${targets[@]}" >"$scratch/build.log" 2>&1; then
    grep -E -A 20 '^error' "$scratch/build.log" | head -n 200
    return 1
  fi
  local source path name directory
  sed -nE 's/^ *Executable (unittests )?([^ ]+) \((.*)\)$/\2 \3/p' "$scratch/build.log" |
    while read -r source path; do
      name=$(basename "${path%-*}") directory=.
      case $source in
        src/*) directory=$(crate_directory "$name") name=unit:$name ;;
        tests/scripts.rs) directory=crates/sim ;;
      esac
      say "$name $directory $(realpath "$path")"
    done >"$scratch/binaries"
}

crate_directory() { if [ -d "crates/${1//_/-}" ]; then say "crates/${1//_/-}"; else say .; fi; }

# Adds a job to a lane for each binary whose name matches; the other arguments go to the binary.
add_jobs() {
  local lane=$1 label=$2 pattern=$3 name directory path
  shift 3
  grep -E "^$pattern " "$scratch/binaries" | while read -r name directory path; do
    say "$label/${name#unit:} $directory $path $*"
  done | grep . >>"$scratch/$lane" || { say "  no test binary is called $pattern"; return 1; }
}

# Adds a job with those integration tests whose full names match, unless an earlier job has them.
add_integration_job() {
  local lane=$1 suite=$2 pattern=$3 tests
  grep -qE "$pattern" "$scratch/integration" || { say "  no test matches $pattern"; return 1; }
  mapfile -t tests < <(grep -E "$pattern" "$scratch/integration" | grep -vxFf "$scratch/queued")
  [ "${#tests[@]}" -gt 0 ] || return 0
  printf '%s\n' "${tests[@]}" >>"$scratch/queued"
  add_jobs "$lane" "$suite" integration --exact "${tests[@]}"
}

# Lists the integration tests, and checks that each is in a suite and that E2E_TESTS has no typo.
list_integration_tests() {
  local name
  "$(awk '$1 == "integration" { print $3 }' "$scratch/binaries")" --list |
    sed -n 's/: test$//p' >"$scratch/integration" || return 1
  for name in $(sed 's/::.*//' "$scratch/integration" | uniq); do
    is_in "$name" "${GATE_SUITES[@]}" "${LONG_SUITES[@]}" || { say "  add the suite $name to tests/run"; return 1; }
  done
  for name in "${E2E_TESTS[@]}"; do
    grep -qxF "$name" "$scratch/integration" || { say "  E2E_TESTS: there is no test $name"; return 1; }
  done
}

add_suite() {
  case $1 in
    unit)
      add_jobs compute unit scripts every_script &&
        add_jobs compute unit 'unit:[^ ]+' "${SYSTEM_TESTS[@]/#/--skip }"
      ;;
    system) add_jobs compute system 'unit:[^ ]+' "${SYSTEM_TESTS[@]}" && add_jobs compute system fuzz ;;
    architecture) add_jobs compute architecture architecture ;;
    e2e) add_integration_job wait e2e "^($(IFS='|' && say "${E2E_TESTS[*]}"))$" ;;
    acme | kubectl | kubernetes | kustomize) add_integration_job compute "$1" "^$1::" ;;
    *) add_integration_job wait "$1" "^$1::" ;;
  esac
}

run_suites() {
  local log=$scratch/test.log suite pid pids=() verdict=0 began=$SECONDS
  build_tests || return 1
  say "  built in $((SECONDS - began)) s"
  touch "$scratch"/{compute,wait,queued}
  [ "${suites[*]}" = unit ] || list_integration_tests || return 1
  for suite in "${suites[@]}"; do add_suite "$suite" || return 1; done
  build_ahead
  run_lane compute wait &
  pids+=("$!")
  run_lane wait compute &
  pids+=("$!")
  for pid in "${pids[@]}"; do wait "$pid" || verdict=1; done
  cat "$scratch/compute.log" "$scratch/wait.log" >"$log"
  cp "$log" "$target/test.log"
  count_tests "$log"
  no_unexpected_skips "$log" || verdict=1
  say "--- the ten slowest; $target/test.log has all output ---"
  sed -nE 's/^test (.*) \.\.\. ok <([0-9.]+)s>$/\2 s \1/p' "$log" | sort -rn | sed -n 1,10p
  if [ "$verdict" -ne 0 ]; then
    say "--- what failed ---"
    sed -n -e '/^failures:$/,/^test result/p' -e '/^error/,/^$/p' "$log" | tail -n 400
  fi
  return "$verdict"
}

# Takes the next job of a lane, or of the other lane if its own is empty.
next_job() {
  (
    flock 9
    local lane=$1
    [ -s "$scratch/$lane" ] || lane=$2
    head -n 1 "$scratch/$lane"
    sed -i 1d "$scratch/$lane"
  ) 9>"$scratch/lock"
}

# Runs the jobs of one lane in order, as cargo would run them. `--report-time` is unstable, so it
# needs RUSTC_BOOTSTRAP; it only prints times.
run_lane() {
  local job began pid='' verdict=0 log=$scratch/$1.log
  : >"$log"
  # An interrupted lane also kills its running job.
  trap '[ -z "$pid" ] || kill "$pid" 2>/dev/null; exit 130' TERM
  while read -ra job < <(next_job "$1" "$2"); do
    began=$SECONDS
    CARGO_MANIFEST_DIR=$PWD/${job[1]} RUSTC_BOOTSTRAP=1 bounded env -C "${job[1]}" \
      "${job[@]:2}" -Z unstable-options --report-time --show-output >>"$log" 2>&1 </dev/null &
    pid=$!
    if ! wait "$pid"; then
      verdict=1
      say "  ${job[0]%/integration}: FAILED, $((SECONDS - began)) s"
    elif [ $((SECONDS - began)) -gt 1 ]; then
      say "  ${job[0]%/integration}: $((SECONDS - began)) s"
    fi
  done
  grep -E '^test .*FAILED|^skipped:' "$log" || true
  return "$verdict"
}

count_tests() {
  local sums
  sums=$(awk '/^test result:/ { for (i = 1; i < NF; i++) {
      if ($(i + 1) == "passed;") passed += $i; if ($(i + 1) == "failed;") failed += $i } }
    /^skipped: / && !seen[$2]++ { skipped++ }
    END { print passed + 0, failed + 0, skipped + 0 }' "$1")
  read -r tests_passed tests_failed tests_skipped <<<"$sums"
  # cargo counts a skipped test as passed; this summary does not.
  tests_passed=$((tests_passed - tests_skipped))
}

# A test that is skipped for lack of root, Docker or a tool has checked nothing. `testutil::skip` marks
# the skips that any machine may have.
no_unexpected_skips() {
  local unexpected
  unexpected=$(grep '^skipped: ' "$1" | grep -v ' (optional)$') || return 0
  say "--- failed for lack of something that setup/requirements.list should name for this suite ---"
  say "$unexpected"
  return 1
}
