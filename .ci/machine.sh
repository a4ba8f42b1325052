# shellcheck shell=bash
# What the steps need from the machine: tools, Docker, and a list of what cannot be tested here. `.ci/run` and `.ci/soak` read it.

# A machine may lack what a step needs, such as network namespaces, strace, Docker, Prometheus or PyPI. The last lines of the output
# list what was skipped. With CI_MAY_SKIP= (empty) that is a failure. Kafka's clients are not in the list: a run without them proves too little.
export CI_MAY_SKIP="${CI_MAY_SKIP-scripts,package,manual,network,strace,released,full-disk,manifests,compose,observe,console}"

# Lines for the end of the output. They are in a file, because each step runs in a shell of its own.
readonly REMARKS="$CACHE/remarks"

# Processes that end with the step.
declare -a STARTED=()
stop_started() {
  local pid
  for pid in "${STARTED[@]}"; do
    kill "$pid" 2>/dev/null || continue
    wait "$pid" || true
  done
}

# `skipped NAME WHAT`: this machine cannot test WHAT. Fails unless CI_MAY_SKIP has NAME.
skipped() {
  case ",${CI_MAY_SKIP:-}," in
    *",$1,"*) echo "NOT TESTED: $2" >>"$REMARKS" ;;
    *)
      echo "NOT TESTED: $2. CI_MAY_SKIP=$1 lets the run pass without it." >&2
      return 1
      ;;
  esac
}

# `if_possible NAME WHAT COMMAND...`: runs COMMAND. Its exit code 4 means that this machine cannot test WHAT.
if_possible() {
  local name="$1" what="$2" code=0
  shift 2
  "$@" || code=$?
  [ "$code" -eq 4 ] || return "$code"
  skipped "$name" "$what"
}

# `install_tool TOOL PACKAGE`: tries to install PACKAGE if TOOL is missing. It never fails: the step that needs the tool reports it.
install_tool() {
  command -v "$1" >/dev/null && return 0
  command -v apt-get >/dev/null || return 0
  local -a root=()
  [ "$(id -u)" -eq 0 ] || root=(sudo -n)
  # A new machine may hold apt's locks for its own updates. `apt-get update` has no option to wait for them.
  local tries=12
  until "${root[@]}" apt-get update -q >&2; do
    tries=$((tries - 1))
    [ "$tries" -gt 0 ] || break
    sleep 10
  done
  "${root[@]}" apt-get -o DPkg::Lock::Timeout=300 install -q -y --no-install-recommends "$2" >&2 ||
    echo "$1 could not be installed" >&2
}

# `install_minio`: tries to put MinIO and its client from conda-forge on the PATH, if they are missing. Like `install_tool`, it never fails.
install_minio() {
  command -v minio >/dev/null && mc --version 2>/dev/null | grep MinIO >/dev/null && return 0
  local prefix="$TARGET/minio"
  [ -x "$prefix/bin/mc" ] ||
    micromamba create -q -y -p "$prefix" -c conda-forge minio-server=2025.01.20 minio-client=2025.08.13 >&2 ||
    echo "MinIO could not be installed" >&2
  # In front, because Midnight Commander is called mc too.
  export PATH="$prefix/bin:$PATH"
}

# `docker_engine`: succeeds if Docker answers. If it does not run and this is root, it is started and stops with the step.
docker_engine() {
  local ask=(docker version --format '{{.Server.Version}}')
  "${ask[@]}" >/dev/null 2>&1 && return
  [ "$(id -u)" -eq 0 ] && command -v dockerd >/dev/null || return
  local log="$TARGET/dockerd.log"
  dockerd >"$log" 2>&1 &
  local engine=$! tries=120
  STARTED+=("$engine")
  until "${ask[@]}" >/dev/null 2>&1; do
    tries=$((tries - 1))
    if [ "$tries" -eq 0 ] || ! kill -0 "$engine" 2>/dev/null; then
      echo "dockerd does not answer; the end of $log:" >&2
      tail -n 20 "$log" >&2
      return 1
    fi
    sleep 0.5
  done
}
