# The commands of every day; `just` lists them.

default:
    @just --list

# tiers of tests (quick, cluster, interop, lint, chaos, long), or tests by name
test *arguments:
    scripts/test {{arguments}}

# the rules of the tree
tidy:
    cargo test --package rookery-tidy

# one test of real processes by name, with its output
real name:
    cargo test --test real {{name}} -- --include-ignored --nocapture

# the chaos suite
chaos *arguments:
    scripts/chaos {{arguments}}

# three nodes on this machine
dev *arguments:
    cargo run -- dev {{arguments}}

# a Debian package
package *arguments:
    scripts/package {{arguments}}

# licences, duplicates, one crypto provider
deny:
    cargo deny check

# the page of all settings
reference:
    cargo run --quiet -- config reference > docs/reference/config.md
