# shellcheck shell=bash
# Reads the table in `.ci/steps`, and decides which steps are due and how large they may be. `.ci/run` reads this file.

# How long the steps that always run may take, in seconds, with an empty cache.
readonly LIMIT=$((${CI_MINUTES:-75} * 60))

declare -a ALWAYS=() SLOW=()
declare -A BUDGET=() NEEDS=() PATHS=()

# The seconds that each step has taken, once it has run.
declare -A TOOK=()

read_table() {
  local step budget needs when
  while read -r step budget needs when; do
    BUDGET[$step]=$budget
    needs="${needs#-}"
    # shellcheck disable=SC2034 # .ci/run reads it
    NEEDS[$step]="${needs//,/ }"
    case "$when" in
      always) ALWAYS+=("$step") ;;
      needed) ;;
      *) SLOW+=("$step") PATHS[$step]=$when ;;
    esac
  done < <(grep -vE '^(#|$)' .ci/steps)
}

# Steps that were asked for by name have no deadline, and always run at their full size.
DEADLINE=""
set_deadline() {
  DEADLINE=$LIMIT
}

# `is_late WHAT [EXTRA]`: whether the remaining steps at their full size, and EXTRA more seconds, would miss the deadline.
# If so, notes that the caller tests only WHAT.
is_late() {
  local end=$((SECONDS + ${2:-0})) step
  for step in "${ALWAYS[@]}"; do
    [[ -v TOOK[$step] ]] || end=$((end + BUDGET[$step]))
  done
  [ -n "$DEADLINE" ] && ((end > DEADLINE)) && echo "SHORTENED to end in time: $1" >>"$REMARKS"
}

# Fails if a slow step would miss changes because one of its paths is gone.
check_table() {
  local step path
  for step in "${SLOW[@]}"; do
    for path in ${PATHS[$step]}; do
      if [ ! -e "$path" ]; then
        echo ".ci/steps: $step names $path, which does not exist" >&2
        return 1
      fi
    done
  done
}

# Prints the commit that changes are counted from: CI_BASE, or where this branch left its upstream. A clean clone has neither, so
# there the commits of the last six hours before HEAD count as one change.
base_commit() {
  local base
  if [ -n "${CI_BASE:-}" ]; then
    git rev-parse --verify "$CI_BASE^{commit}"
  elif base="$(git merge-base HEAD '@{upstream}' 2>/dev/null)" && [ "$base" != "$(git rev-parse HEAD)" ]; then
    echo "$base"
  else
    base="$(git rev-list -1 --before="@$(($(git log -1 --format=%ct) - 6 * 3600))" HEAD)"
    # Without an older commit, every file is new.
    echo "${base:-$(git hash-object -t tree /dev/null)}"
  fi
}

# `due_steps BASE`: prints the slow steps whose files differ from BASE.
due_steps() {
  local step
  local -a paths
  for step in "${SLOW[@]}"; do
    read -ra paths <<<"${PATHS[$step]}"
    git diff --quiet "$1" -- "${paths[@]}" || echo "$step"
  done
}
