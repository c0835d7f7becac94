# shellcheck shell=bash
# Checks and installs the entries of requirements.list, on Debian 12 and 13 and Ubuntu 24.04.
# Callers use these functions in conditions, where `set -e` has no effect.

repository=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")
tools=$(cd "$repository" && realpath -m "${CARGO_TARGET_DIR:-target}/tools")
# The pinned tools come before the machine's own.
PATH=$tools/usr/bin:$tools/helm/bin:$tools/kubectl-1.33/usr/bin:$tools/go/bin:$PATH:/usr/sbin:/sbin

# The oldest Node.js that runs Playwright.
readonly NODE_MAJOR_MIN=20

# shellcheck source=setup/sources.sh
. "$repository/setup/sources.sh"

note() { printf '  %s\n' "$*" >&2; }

is_root() { [ "$(id -u)" -eq 0 ]; }

as_root() { if is_root; then "$@"; else sudo -- "$@"; fi; }

has() { command -v "$1" >/dev/null; }

# needed_by GROUP...: the names of the entries that these groups, steps or suites need.
needed_by() {
  awk -v groups=" $* " '/^[^ #]/ {
    for (i = 2; i <= NF; i++) if (index(groups, " " $i " ")) { sub(/:$/, "", $1); print $1; next }
  }' "$repository/setup/requirements.list"
}

sources_of() {
  awk -v name="$1:" '/^[^ ]/ { found = $1 == name } found && sub(/^ +/, "")' "$repository/setup/requirements.list"
}

# A tool is installed again when its sources change, or the files in tests/ that they name.
fingerprint() {
  local kind argument
  sources_of "$1"
  sources_of "$1" | while read -r kind argument; do
    case $kind in
      npm) cat "$repository/$argument/package-lock.json" ;;
      test_program) cat "$repository/$argument"/{go.sum,"${1##*/}"/*.go} ;;
    esac
  done | sha256sum
}

fingerprint_file() { printf '%s\n' "$tools/installed/${1//\//-}"; }

is_present() {
  case $1 in
    # Docker starts no container without it if the kernel has AppArmor.
    apparmor_parser) has "$1" || ! grep -qs Y /sys/module/apparmor/parameters/enabled ;;
    python3-venv) python3 -c 'import ensurepip, venv' ;;
    node) node -e "process.exit(parseInt(process.versions.node) >= $NODE_MAJOR_MIN ? 0 : 1)" ;;
    go) has go && { sed -n 's/^go /go/p' "$repository/tests/go/go.mod" && go env GOVERSION; } | sort -CV ;;
    # A snap has its own /tmp, and cannot read the files of a test.
    chromium) has chromium && [[ $(command -v chromium) != /snap/* ]] ;;
    tools/*) [ -e "$tools/${1#tools/}" ] && [ "$(fingerprint "$1")" = "$(cat "$(fingerprint_file "$1")")" ] ;;
    /*) [ -e "$1" ] ;;
    *) has "$1" ;;
  esac 2>/dev/null
}

# missing GROUP...: the names of the entries that are needed and absent.
missing() {
  local name
  for name in $(needed_by "$@"); do is_present "$name" || printf '%s\n' "$name"; done
}

# missing_packages GROUP...: the packages of those missing entries that only apt provides.
missing_packages() {
  local name sources
  for name in $(missing "$@"); do
    sources=$(sources_of "$name")
    [[ $sources != apt\ * || $sources == *$'\n'* ]] || printf '%s\n' "${sources#apt }"
  done
}

# Installs one entry, unless it is present, from the first of its sources that works.
provide() {
  local name=$1 source destination=$tools/usr/bin/$1 staging status
  ! is_present "$name" || return 0
  [[ $name != tools/* ]] || destination=$tools/${name#tools/}
  mkdir -p "$tools/installed" && rm -f "$(fingerprint_file "$name")" || return 1
  while read -ra source; do
    staging=$(mktemp -d) status=0
    "from_${source[0]}" "${source[@]:1}" </dev/null || status=$?
    rm -rf --one-file-system "$staging"
    hash -r
    [ "$status" -eq 0 ] || continue
    fingerprint "$name" >"$(fingerprint_file "$name")"
    ! is_present "$name" || return 0
  done < <(sources_of "$name")
  note "cannot install $name; setup/requirements.list has these sources for it:"
  sources_of "$name" | cut -d ' ' -f 1,2 | sed 's/^/    /' >&2
  return 1
}

# install_requirements GROUP...
install_requirements() {
  local name packages
  # One run of apt is much faster than one for each package.
  mapfile -t packages < <(missing_packages "$@")
  [ "${#packages[@]}" -eq 0 ] || from_apt "${packages[@]}" || return 1
  for name in $(missing "$@"); do provide "$name" || return 1; done
}

# check_rust [SUBCOMMAND...]: whether cargo runs, with these subcommands.
# shellcheck disable=SC2120
check_rust() (
  cd "$repository" || exit 1
  for subcommand in '' "$@"; do
    ! cargo ${subcommand:+"$subcommand"} --version >/dev/null || continue
    channel=$(sed -n 's/^channel = "\(.*\)"/\1/p' rust-toolchain.toml)
    note "Rust $channel is needed. Install rustup (https://rustup.rs), and run:"
    note "rustup toolchain install $channel --component rustfmt,clippy"
    exit 1
  done
)
