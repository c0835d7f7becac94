# shellcheck shell=bash disable=SC2154 # tests/run defines the variables.
# The JavaScript part of the step `lint`: ESLint and tsc, which it installs into target/tools.

# The oldest Node.js that runs ESLint.
readonly NODE_MAJOR_MIN=18

has_node() {
  command -v npm >/dev/null &&
    node -e "process.exit(parseInt(process.versions.node) >= $NODE_MAJOR_MIN ? 0 : 1)" 2>/dev/null
}

# Puts Node.js on PATH: the machine's own, or else that of conda-forge or of the distribution.
get_node() {
  local prefix
  prefix=$(realpath -m "$target/tools/node")
  PATH=$prefix/bin:$PATH
  has_node && return
  if command -v micromamba >/dev/null; then
    say "  installing Node.js into $prefix"
    micromamba create -y -q -p "$prefix" -c conda-forge nodejs=22
  elif command -v apt-get >/dev/null && can_be_root; then
    install nodejs npm
  fi
  hash -r
  has_node && return
  say "  ESLint and tsc need npm, and Node.js $NODE_MAJOR_MIN or later"
  return 1
}

get_javascript_linters() {
  local tools=$1
  cmp -s tests/javascript/package-lock.json "$tools/installed" && return
  say "  installing the packages of tests/javascript into $tools"
  mkdir -p "$tools" && rm -f "$tools/installed" &&
    cp tests/javascript/{package.json,package-lock.json} "$tools" &&
    (cd "$tools" && bounded npm ci --include=dev --ignore-scripts --no-audit --no-fund --loglevel error) &&
    cp tests/javascript/package-lock.json "$tools/installed"
}

# Checks a copy of the sources beside the packages, so that the repository needs no node_modules.
lint_javascript() {
  local tools=$target/tools/javascript PATH=$PATH file checked=()
  local copy=$tools/sources vendor=crates/webui/web/vendor
  get_node && get_javascript_linters "$tools" || return 1
  rm -rf "$copy" && mkdir -p "$copy/$vendor" &&
    cp tests/javascript/{eslint.config.mjs,tsconfig.json} "$copy" &&
    cp "$tools/node_modules/uplot/dist/uPlot.d.ts" "$copy/$vendor/uplot.d.ts" || return 1
  # The source of a bundle only re-exports packages, so it also declares the bundle's types.
  for file in tests/javascript/bundles/*.mjs; do
    cp "$file" "$copy/$vendor/$(basename "$file" .mjs).d.ts" || return 1
  done
  while read -r file; do
    cp --parents "$file" "$copy" || return 1
    if grep -qxF "$file" tests/javascript/unchecked.txt; then
      # tsc's `exclude` does not apply to a file that another one imports.
      sed -i '1i // @ts-nocheck' "$copy/$file"
    else
      checked+=("$file")
    fi
  done < <(find crates tests \( -name '*.js' -o -name '*.mjs' \) -not -path "$vendor/*")
  (
    cd "$copy" &&
      bounded ../node_modules/.bin/eslint --max-warnings 0 "${checked[@]}" &&
      bounded ../node_modules/.bin/tsc --checkJs
  )
}
