# shellcheck shell=bash
# Keeps builds between runs, in a cache outside the clone. `.ci/run`, `.ci/cargo` and `.ci/soak` read this file.
#
# Cargo judges a source file by its modification time, and tests have the path of their sources compiled in. Clones that only shared a
# target folder would rebuild everything, or take each other's programs for their own. So all builds use one copy of the sources in the
# cache, where a file is written only when its contents change.

CACHE="$(realpath -m "${CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/seawall}")"
TARGET="$(realpath -m "${CARGO_TARGET_DIR:-$CACHE/target}")"
SEAWALL_TEST_RELEASED="$(realpath -m "${SEAWALL_TEST_RELEASED:-../shared/released}")"
readonly CACHE TARGET SOURCES="$CACHE/src"
export CI_CACHE="$CACHE" CARGO_TARGET_DIR="$TARGET" SEAWALL_TEST_RELEASED

# A panic names its line without debug information, which would take time to compile and to link.
export CARGO_PROFILE_DEV_DEBUG="${CARGO_PROFILE_DEV_DEBUG:-false}"
# Makes the runtime's choices repeatable, which the service simulation needs. All test builds have it, so that they share their dependencies.
export RUSTFLAGS="--cfg tokio_unstable"

# Cargo never deletes a build that is out of date. A cache above this size starts afresh.
readonly CACHE_GB_MAX=40

# `lock_cache SCRIPT ARGUMENT...`: starts the calling script again as the only user of the cache, unless it is that already.
lock_cache() {
  [ "${CI_CACHE_LOCKED:-}" != "$CACHE" ] || return 0
  mkdir -p "$CACHE"
  flock --nonblock "$CACHE/lock" true || echo "Waiting up to 90 minutes for another run that uses $CACHE" >&2
  # With --close, a process that a failed test leaves behind does not keep the lock.
  CI_CACHE_LOCKED="$CACHE" exec flock --wait 5400 --close "$CACHE/lock" bash "$@"
}

# Makes the cache's sources equal to this working tree, with its commit and its uncommitted changes, and goes there.
enter_cache() {
  [ "$(pwd -P)" != "$SOURCES" ] || return 0
  if [ -d "$CACHE/target" ] && (($(du -s --block-size=1G "$CACHE/target" | cut -f 1) > CACHE_GB_MAX)); then
    echo "$CACHE/target has grown beyond $CACHE_GB_MAX GiB, so everything is built again" >&2
    rm -rf "$CACHE/target"
  fi
  # Git sets these for hooks, where they would name the wrong repository.
  # shellcheck disable=SC2046 # a list of names
  unset $(git rev-parse --local-env-vars)
  local commit tree
  commit="$(git rev-parse HEAD)"
  [ -d "$SOURCES/.git" ] || git init -q "$SOURCES"
  # An interrupted run may have left these.
  rm -f "$SOURCES"/.git/*.lock
  # The program shows its commit, so it is linked again whenever HEAD is written.
  if [ "$(git -C "$SOURCES" rev-parse -q --verify HEAD)" != "$commit" ]; then
    git -C "$SOURCES" fetch -q --depth 1 "$PWD" HEAD
    git -C "$SOURCES" update-ref --no-deref HEAD "$commit"
  fi
  local -a staging=(env GIT_INDEX_FILE="$SOURCES/.git/staging" git --git-dir="$SOURCES/.git" --work-tree=.)
  "${staging[@]}" read-tree HEAD
  "${staging[@]}" add --all
  tree="$("${staging[@]}" write-tree)"
  cd "$SOURCES" || return
  git read-tree --reset -u "$tree"
  git clean -qfdx
}
