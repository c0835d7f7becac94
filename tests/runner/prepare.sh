# shellcheck shell=bash disable=SC2154 # tests/run defines the variables.
# The step `prepare` of tests/run: installs what the selected steps and suites need, and starts
# Docker. Packages go to the system only if they must; other tools go to target/tools.

# The version of kubectl in tests/go/go.mod.
readonly KUBECTL_NEWEST=1.37
# The first start of dockerd on a slow disk takes half a minute.
readonly DOCKER_SECONDS_MAX=120

is_root() { [ "$(id -u)" -eq 0 ]; }

can_be_root() { is_root || { command -v sudo >/dev/null && sudo -n true 2>/dev/null; }; }

as_root() { if is_root; then "$@"; else sudo -n "$@"; fi; }

# The packages whose command is missing. `command -v` does not search sbin for every user.
missing_packages() {
  local pair
  for pair in git:git cc:gcc pkg-config:pkg-config cmake:cmake ip:iproute2 \
    iptables:iptables nft:nftables conntrack:conntrack dockerd:docker.io sshd:openssh-server \
    ssh-keygen:openssh-client shellcheck:shellcheck openssl:openssl; do
    PATH="$PATH:/usr/sbin:/sbin" command -v "${pair%%:*}" >/dev/null || say "${pair#*:}"
  done
  [ -e /usr/include/openssl/ssl.h ] || say libssl-dev
  [ -e /usr/include/zlib.h ] || say zlib1g-dev
  python3 -c 'import ensurepip, venv' 2>/dev/null || say python3-venv
}

update_lists() {
  [ -e "$scratch/updated" ] && return
  say "  apt-get update"
  as_root apt-get update -qq
  touch "$scratch/updated"
}

# Installs packages without starting their services: tests must not leave an sshd that opens a port,
# or a Prometheus that fills a disk.
install() {
  local package wanted=()
  update_lists
  for package in "$@"; do
    if [ -n "$(apt-cache policy "$package" 2>/dev/null | sed -n 's/.*Candidate: [^(]/x/p')" ]; then
      wanted+=("$package")
    else
      say "  this release has no package $package; continuing without it"
    fi
  done
  [ "${#wanted[@]}" -gt 0 ] || return 0
  say "  installing: ${wanted[*]}"
  if [ ! -e /usr/sbin/policy-rc.d ]; then
    policy=/usr/sbin/policy-rc.d
    printf '#!/bin/sh\nexit 101\n' | as_root tee "$policy" >/dev/null
    as_root chmod 755 "$policy"
  fi
  as_root env DEBIAN_FRONTEND=noninteractive \
    apt-get install -y -qq --no-install-recommends "${wanted[@]}" >"$scratch/apt.log" 2>&1 ||
    { tail -n 20 "$scratch/apt.log"; return 1; }
  [ -z "$policy" ] || { as_root rm -f "$policy"; policy=''; }
  if [ -d /run/systemd/system ] && [[ " ${wanted[*]} " == *" openssh-server "* ]]; then
    say "  openssh-server is only here for its program: its service stays off"
    as_root systemctl disable --quiet ssh.service ssh.socket 2>/dev/null || true
  fi
}

# Prometheus' two programs, unpacked beside the build: an installed package would run a service.
prometheus() {
  local tools=$target/tools
  if [ ! -x "$tools/usr/bin/promtool" ] && ! command -v promtool >/dev/null; then
    if ! command -v apt-get >/dev/null || { can_be_root && ! update_lists; }; then return 0; fi
    say "  unpacking prometheus and promtool into $tools"
    mkdir -p "$scratch/deb" "$tools"
    if (cd "$scratch/deb" && apt-get download -qq prometheus >/dev/null 2>&1); then
      dpkg-deb -x "$scratch"/deb/prometheus_*.deb "$tools"
    else
      say "  prometheus cannot be downloaded: its tests will be skipped"
    fi
  fi
}

# A Debian package with one program that tests need, unpacked beside the build too.
unpack() {
  local package=$1 program=$2 tools=$target/tools
  [ ! -x "$tools/$program" ] || return 0
  if ! command -v apt-get >/dev/null || { can_be_root && ! update_lists; }; then return 0; fi
  say "  unpacking $package into $tools"
  mkdir -p "$scratch/$package" "$tools"
  if (cd "$scratch/$package" && apt-get download -qq "$package" >/dev/null 2>&1); then
    dpkg-deb -x "$scratch/$package/${package}"_*.deb "$tools"
  else
    say "  $package cannot be downloaded: its test will be skipped"
  fi
}

# PostgreSQL's server and client, with the libraries that this machine lacks, unpacked beside the
# build too. A test makes an image of them, which needs neither LLVM nor Perl.
postgresql() {
  local tools=$target/tools/postgresql major libraries package
  [ ! -d "$tools" ] || return 0
  if ! command -v apt-get >/dev/null || { can_be_root && ! update_lists; }; then return 0; fi
  major=$(LC_ALL=C apt-cache depends postgresql | sed -n 's/^ *Depends: postgresql-\([0-9]*\)$/\1/p')
  mapfile -t libraries < <(apt-get install --simulate --no-install-recommends "postgresql-$major" |
    sed -nE '/llvm|libz3|perl/d; s/^Inst (lib[^ ]+) \(.*/\1/p')
  say "  unpacking PostgreSQL $major into $tools"
  mkdir -p "$scratch/postgresql" "$target/tools"
  if ! (cd "$scratch/postgresql" &&
    apt-get download -qq "postgresql-$major" "postgresql-client-$major" "${libraries[@]}" >/dev/null 2>&1); then
    say "  it cannot be downloaded: its test will be skipped"
    return 0
  fi
  # An interrupted run leaves no directory that the next run would take for complete.
  rm -rf "$tools.partial"
  for package in "$scratch"/postgresql/*.deb; do dpkg-deb -x "$package" "$tools.partial" || return 1; done
  mv "$tools.partial" "$tools"
}

# The oldest supported kubectl, from Debian, unpacked beside the build: the machine's own is newer.
old_kubectl() {
  local tools=$target/tools/kubectl-1.20
  [ ! -x "$tools/usr/bin/kubectl" ] || return 0
  if ! command -v apt-get >/dev/null || { can_be_root && ! update_lists; }; then return 0; fi
  if [[ "$(apt-cache policy kubernetes-client 2>/dev/null)" != *'Candidate: 1.20.'* ]]; then
    say "  no kubectl 1.20 to be had: its tests will be skipped"
    return 0
  fi
  say "  unpacking kubectl 1.20 into $tools"
  mkdir -p "$scratch/kubectl" "$tools"
  if (cd "$scratch/kubectl" && apt-get download -qq kubernetes-client >/dev/null 2>&1); then
    dpkg-deb -x "$scratch"/kubectl/kubernetes-client_*.deb "$tools"
  else
    say "  it cannot be downloaded: its tests will be skipped"
  fi
}

# Installs a program from conda-forge into target/tools; fails without micromamba.
from_conda() {
  local package=$1 program=$2 destination=$target/tools/$3
  command -v micromamba >/dev/null || return 1
  say "  installing $program into $destination"
  if ! micromamba create -y -q -p "$scratch/$program" -c conda-forge "$package" >"$scratch/$program.log" 2>&1; then
    tail -n 5 "$scratch/$program.log"
    return 1
  fi
  command install -D "$scratch/$program/bin/$program" "$destination"
}

get_cargo_deny() {
  command -v cargo-deny >/dev/null || from_conda cargo-deny cargo-deny usr/bin/cargo-deny && return
  say "  building cargo-deny into $target/tools/usr"
  cargo install --locked --quiet --debug --root "$target/tools/usr" cargo-deny
}

# The Helm that the package includes: from conda-forge, or else built with `go install`.
get_helm() {
  local destination=$target/tools/helm/bin/helm found
  found=$("$destination" version --template '{{.Version}}' 2>/dev/null) || true
  [ "${found%%+*}" != "$(packaging/helm --version)" ] || return 0
  say "  installing helm into $destination"
  if packaging/helm "$scratch/helm" >"$scratch/helm.log" 2>&1; then
    command install -D "$scratch/helm/lib/mainstay/helm" "$destination"
  else
    tail -n 5 "$scratch/helm.log"
    say "  it cannot be installed: the tests of charts need a helm on PATH"
  fi
}

# Building SOPS with Go takes minutes, so conda-forge comes first.
get_sops() {
  [ -x "$target/tools/sops" ] || from_conda 'go-sops>=3.13' sops sops && return
  say "  building sops into $target/tools"
  GOBIN=$(realpath -m "$target/tools") go install github.com/getsops/sops/v3/cmd/sops@v3.13.3 ||
    say "  it cannot be built: its tests will be skipped"
}

# Builds a program of tests/go to a path below target/tools.
build_go() {
  local program=$1 destination=$target/tools/$2 version stamp pair
  [ ! -x "$destination" ] || return 0
  say "  building tests/go/$program into $destination"
  version=v1.$(sed -n 's/^\tk8s.io\/kubectl v0\.//p' tests/go/go.mod)
  stamp="-X k8s.io/client-go/pkg/version.gitVersion=$version"
  for pair in gitVersion="$version" gitMajor="${KUBECTL_NEWEST%.*}" gitMinor="${KUBECTL_NEWEST#*.}"; do
    stamp+=" -X k8s.io/component-base/version.$pair"
  done
  if tests/go/build -ldflags "-s -w $stamp" -o "$scratch/go/" "./$program" >"$scratch/go.log" 2>&1; then
    command install -D "$scratch/go/$program" "$destination"
  else
    tail -n 5 "$scratch/go.log"
    say "  it cannot be built: its tests will be skipped"
  fi
}

# Builds the Go programs in the background, because cargo does not always use every core.
start_go_builds() {
  set -m
  (
    get_helm
    build_go kubectl "kubectl-$KUBECTL_NEWEST/usr/bin/kubectl"
    ! is_prepared kubernetes || build_go kubernetes-says kubernetes-says
    get_sops
  ) </dev/null >"$scratch/go-builds.log" 2>&1 &
  go_pid=$!
  set +m
}

wait_for_go_builds() {
  [ -n "$go_pid" ] || return 0
  wait "$go_pid" || true
  go_pid=''
  cat "$scratch/go-builds.log"
}

# Chromium, and the packages that drive it in the tests of the web UI. A machine without them skips
# these tests.
browser() {
  local tools=$target/tools/page
  if ! command -v chromium >/dev/null && command -v apt-get >/dev/null && can_be_root; then
    install chromium || say "  chromium cannot be installed: its test will be skipped"
  fi
  command -v npm >/dev/null || return 0
  cmp -s tests/page/package-lock.json "$tools/package-lock.json" && [ -d "$tools/node_modules" ] && return 0
  say "  installing the packages of tests/page into $tools"
  mkdir -p "$tools"
  cp tests/page/package.json tests/page/package-lock.json "$tools"
  if ! (cd "$tools" && npm ci --ignore-scripts --no-audit --no-fund >"$scratch/npm.log" 2>&1); then
    tail -n 5 "$scratch/npm.log"
    rm -rf "$tools"
    say "  they cannot be installed: the test of the web UI will be skipped"
  fi
}

# Go, for the tests with client-go and for the newest kubectl, if this Debian release has a version
# that is new enough.
go_tools() {
  ! command -v go >/dev/null || return 0
  local needed candidate
  needed=$(sed -n 's/^go //p' tests/go/go.mod)
  if ! command -v apt-get >/dev/null || ! can_be_root; then return 0; fi
  update_lists
  candidate=$(apt-cache policy golang-go | sed -n 's/.*Candidate: \([0-9]*:\)\?\([0-9.]*\).*/\2/p')
  if [ -n "$candidate" ] && [ "$(printf '%s\n' "$needed" "$candidate.0" | sort -V | head -n 1)" = "$needed" ]; then
    install golang-go
  else
    say "  Go $needed is not available: tests that need it will be skipped"
  fi
}

docker_answers() { timeout 10 docker version >/dev/null 2>&1; }

# Starts Docker as the machine runs it: by systemd, or without systemd as a child of this script.
docker_up() {
  docker_answers && return
  if ! can_be_root; then
    say "  no Docker answers and only root can start one: tests that need it will be skipped"
    return 0
  fi
  if [ -d /run/systemd/system ]; then
    say "  starting docker.service"
    as_root systemctl start docker
  else
    mount_cgroups
    say "  no Docker answers: starting dockerd in the background until the tests are over"
    # Not by `as_root`: the pid would be that of a subshell, and dockerd would outlive it.
    local start=(dockerd)
    is_root || start=(sudo -n dockerd)
    "${start[@]}" >"$scratch/dockerd.log" 2>&1 &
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
  as_root mount -t cgroup2 none /sys/fs/cgroup
}

rust_is_there() {
  command -v cargo >/dev/null && cargo --version >/dev/null && return
  local channel
  channel=$(sed -n 's/^channel = "\(.*\)"/\1/p' rust-toolchain.toml)
  say "  Rust $channel is needed. With rustup (https://rustup.rs, or the package rustup of newer"
  say "  releases): rustup toolchain install $channel --component rustfmt,clippy"
  return 1
}

# Whether `prepare` installs the tools of a long suite: if it is selected, or if nothing else is.
is_prepared() { is_selected "$1" || [ "${steps[*]}" = prepare ]; }

prepare() {
  local packages
  mapfile -t packages < <(missing_packages)
  if [ "${#packages[@]}" -gt 0 ]; then
    if command -v apt-get >/dev/null && can_be_root; then
      install "${packages[@]}" || return 1
    else
      say "  missing, and only root can install with apt-get: ${packages[*]}"
    fi
  fi
  rust_is_there && prometheus && old_kubectl && unpack nginx usr/sbin/nginx && go_tools || return 1
  get_cargo_deny || return 1
  unpack docker-registry usr/bin/docker-registry || return 1
  ! is_prepared cluster || postgresql || return 1
  ! is_prepared cluster || unpack prometheus-alertmanager usr/bin/prometheus-alertmanager || return 1
  ! is_prepared page || browser
  start_go_builds
  is_root || say "  not root: tests of Docker and the network will be skipped"
  docker_up
}
