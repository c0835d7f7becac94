# shellcheck shell=bash disable=SC2154 # tests/run defines the variables.
# The JavaScript part of the step `lint`: ESLint and tsc, which `prepare` installs into target/tools.

# Checks a copy of the sources beside the packages, so that the repository needs no node_modules.
lint_javascript() {
  local tools=$target/tools/javascript file checked=()
  local copy=$tools/sources vendor=crates/webui/web/vendor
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
