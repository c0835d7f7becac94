#!/usr/bin/env bash
# Writes an archive for `docker load` with stand-ins for the images of examples/monitoring.
#
#   monitoring-images.sh OUT.tar
#
# Prometheus and Alertmanager are Debian's, which `tests/run prepare` unpacks into target/tools; the
# exit status is 77 without them. Grafana is included if GRAFANA_HOME names a directory with
# bin/grafana, conf and public.
set -euo pipefail
umask 022

[ $# -eq 1 ] || { echo "usage: $0 OUT.tar" >&2; exit 2; }
repository=$(realpath "$(dirname "$0")/../..")
tools=${CARGO_TARGET_DIR:-$repository/target}/tools
PATH=$tools/usr/bin:$PATH

program() { command -v "$1" || { echo "$0: $1 is missing" >&2; exit 77; }; }
prometheus=$(program prometheus)
alertmanager=$(program "$tools/usr/bin/prometheus-alertmanager")
[ -z "${GRAFANA_HOME:-}" ] || grafana=$(program "$GRAFANA_HOME/bin/grafana")

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
mkdir "$scratch/archive"
entries=''

# image NAME PROGRAM [ARGUMENT...]: an image of $scratch/NAME, the program and its libraries.
image() {
  local name=$1 program=$2 root=$scratch/$1 entrypoint library digest tag
  shift 2
  install -D "$program" "$root/bin/$name"
  while read -r library; do
    install -D "$library" "$root$library"
  done < <(ldd "$root/bin/$name" 2>/dev/null | grep -o '/[^ ]*')
  tar -C "$root" --sort=name --mtime=@0 --owner=0 --group=0 -cf "$scratch/archive/$name.tar" .
  digest=$(openssl dgst -sha256 -r "$scratch/archive/$name.tar")
  printf -v entrypoint '"%s",' "/bin/$name" "$@"
  cat >"$scratch/archive/$name.json" <<EOF
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": {"Entrypoint": [${entrypoint%,}]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:${digest%% *}"]}}
EOF
  tag=$(sed -n 's/^ *image: //p' "$repository/examples/monitoring/$name.yaml")
  entries+="{\"Config\": \"$name.json\", \"RepoTags\": [\"$tag\"], \"Layers\": [\"$name.tar\"]},"
}

image prometheus "$prometheus"

# Debian's build reads the templates that upstream's has built in.
templates=usr/share/prometheus/alertmanager
install -D -m 644 -t "$scratch/alertmanager/$templates" "$tools/$templates"/*.tmpl
image alertmanager "$alertmanager"

if [ -n "${GRAFANA_HOME:-}" ]; then
  mkdir -p "$scratch/grafana/usr/share/grafana"
  tar -C "$GRAFANA_HOME" --exclude='*.map' -ch conf public | tar -C "$scratch/grafana/usr/share/grafana" -x
  image grafana "$grafana" server --homepath=/usr/share/grafana cfg:default.log.mode=console \
    cfg:default.paths.data=/var/lib/grafana cfg:default.paths.plugins=/var/lib/grafana/plugins \
    cfg:default.paths.provisioning=/etc/grafana/provisioning
fi

echo "[${entries%,}]" >"$scratch/archive/manifest.json"
tar -C "$scratch/archive" -cf "$1" .
