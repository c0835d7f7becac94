# Thin names over tests/run. Nothing needs `just`.

# List what there is.
default:
  @just --list

# Everything a change must pass.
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

# The quick look while editing.
check:
  cargo clippy --all-targets -- -D warnings
  cargo test --test architecture

# Write expectations, schemas and the generated pages of the manual anew.
update:
  UPDATE_EXPECT=1 cargo test --workspace

# A cluster in one process, in the foreground.
dev dir="target/dev":
  cargo run -- dev --dir {{dir}}

# Figures, by hand.
bench name:
  cargo bench -- {{name}}
