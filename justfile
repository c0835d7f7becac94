# Shortcuts for tests/run. `just` is optional.

# List the recipes.
default:
  @just --list

# Run all checks that a change must pass.
gate:
  .ci/run

# Unit tests and simulator scripts.
quick:
  tests/run quick

# Steps or suites of tests/run.
step +names:
  tests/run {{names}}

# Format the source.
fmt:
  cargo fmt --all

# Run fast checks while editing.
check:
  cargo clippy --all-targets -- -D warnings
  cargo test --test architecture

# Regenerate expected test output, schemas and generated manual pages.
update:
  UPDATE_EXPECT=1 cargo test --workspace

# Run a single-process cluster in the foreground.
dev dir="target/dev":
  cargo run -- dev --dir {{dir}}

# Run a benchmark.
bench name:
  cargo bench -- {{name}}
