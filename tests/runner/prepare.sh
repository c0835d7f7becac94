# shellcheck shell=bash disable=SC2154 # tests/run defines the variables.
# What the selected steps and suites need: the check at the start of tests/run, and the step
# `prepare`, which installs it and starts Docker.

# The first start of dockerd on a slow disk takes half a minute.
readonly DOCKER_SECONDS_MAX=120

# Sets `needs` to the selected steps and suites and their groups in setup/requirements.list.
# `prepare` alone prepares for `all`.
select_needs() {
  local name
  needs=("${steps[@]}" "${suites[@]}")
  [ "${needs[*]}" != prepare ] || needs=("${GATE_STEPS[@]}" "${LONG_STEPS[@]}" "${GATE_SUITES[@]}" "${LONG_SUITES[@]}")
  for name in "${needs[@]}"; do
    case $name in
      prepare | fmt | advisories | fresh) ;;
      test | unit | architecture | generated | lint | doc | package | simulation | faults | fuzz) needs+=(build) ;;
      kubectl | kustomize | kubernetes | acme) needs+=(build integration) ;;
      system | quickstart) needs+=(build containers) ;;
      e2e | page | pictures) needs+=(build integration containers browser) ;;
      *) needs+=(build integration containers) ;;
    esac
  done
}

is_needed() { is_in "$1" "${needs[@]}"; }

# Fails, before anything is compiled, if something is missing that this run does not install.
check_machine() {
  local absent subcommands=()
  select_needs
  ! is_needed fmt || subcommands+=(fmt)
  ! is_needed lint || subcommands+=(clippy)
  check_rust "${subcommands[@]}" || return 1
  if ! is_root && { is_needed containers || is_needed fresh; }; then
    say "tests/run: the tests of Docker and the network need root; \`tests/run quick\` does not"
    return 1
  fi
  ! is_selected prepare || return 0
  mapfile -t absent < <(missing "${needs[@]}")
  # The suites start their own dockerd.
  if is_needed quickstart || is_needed examples; then docker_answers || absent+=("a running Docker"); fi
  [ "${#absent[@]}" -gt 0 ] || return 0
  say "tests/run: these are missing or out of date:"
  printf '  %s\n' "${absent[@]}"
  say "To install them and run the tests: tests/run prepare $*"
  return 1
}

docker_answers() { timeout 10 docker version >/dev/null 2>&1; }

# Starts Docker as the machine runs it: by systemd, or without systemd as a child of this script.
docker_up() {
  docker_answers && return
  if [ -d /run/systemd/system ]; then
    say "  starting docker.service"
    systemctl start docker
  else
    mount_cgroups
    say "  no Docker answers: starting dockerd in the background until the tests are over"
    dockerd >"$scratch/dockerd.log" 2>&1 &
    dockerd_pid=$!
  fi
  local waited
  for ((waited = 0; waited < DOCKER_SECONDS_MAX; waited++)); do
    docker_answers && return
    [ -z "$dockerd_pid" ] || kill -0 "$dockerd_pid" 2>/dev/null || break
    sleep 1
  done
  say "  dockerd does not answer. The end of its log:"
  tail -n 20 "$scratch/dockerd.log" 2>/dev/null || true
  return 1
}

# Mounts control groups, which dockerd needs: a machine without systemd may lack them.
mount_cgroups() {
  grep -q ' /sys/fs/cgroup[ /]' /proc/mounts && return
  say "  mounting control groups (version 2) at /sys/fs/cgroup"
  mount -t cgroup2 none /sys/fs/cgroup
}

prepare() {
  install_requirements "${needs[@]}" || return 1
  ! is_needed containers || docker_up
}
