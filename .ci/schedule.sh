# shellcheck shell=bash
# Reads the table in `.ci/steps`, and decides which slow steps a run takes. `.ci/run` reads this file.

# A run starts no slow step whose budget would end after this many seconds.
readonly LIMIT=$((${CI_MINUTES:-40} * 60))

declare -a ALWAYS=() SLOW=()
declare -A BUDGET=() NEEDS=() PATHS=()

# The seconds that each step has taken, once it has run.
declare -A TOOK=()

read_table() {
  local step budget needs when
  while read -r step budget needs when; do
    BUDGET[$step]=$budget
    needs="${needs#-}"
    NEEDS[$step]="${needs//,/ }"
    case "$when" in
      always) ALWAYS+=("$step") ;;
      needed) ;;
      *) SLOW+=("$step") PATHS[$step]=$when ;;
    esac
  done < <(grep -vE '^(#|$)' .ci/steps)
}

# `cost STEP`: prints the budget of STEP, plus those of the steps that it needs and that have not run.
cost() {
  local sum=${BUDGET[$1]} need
  for need in ${NEEDS[$1]}; do
    [[ -v TOOK[$need] || " ${ALWAYS[*]} " == *" $need "* ]] || sum=$((sum + BUDGET[$need]))
  done
  echo "$sum"
}

# `fits STEP`: whether the run ends in time if STEP starts now and keeps to its budget.
fits() {
  ((SECONDS + $(cost "$1") <= LIMIT))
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

# `rotated BY WORD...`: prints the words, one per line, beginning with the one at index BY and wrapping around.
rotated() {
  local by="$1"
  shift
  [ $# -eq 0 ] || printf '%s\n' "${@:by % $# + 1}" "${@:1:by % $#}"
}

# `slow_steps BASE changed|unchanged`: prints the slow steps whose files differ from BASE, or the others. Both lists rotate every six hours
# of commit time, so no step is always the last one, and a commit that fixes a failed step is tested by that step again.
slow_steps() {
  local step state turn=$(($(git log -1 --format=%ct) / (6 * 3600)))
  local -a found=() paths
  for step in "${SLOW[@]}"; do
    read -ra paths <<<"${PATHS[$step]}"
    if git diff --quiet "$1" -- "${paths[@]}"; then state=unchanged; else state=changed; fi
    [ "$state" != "$2" ] || found+=("$step")
  done
  # A broken link in the documentation matters less than any test.
  rotated "$turn" "${found[@]}" | awk '$0 == "docs" { last = $0; next } { print } END { if (last) print last }'
}
