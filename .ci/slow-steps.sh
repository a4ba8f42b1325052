# shellcheck shell=bash
# The steps that are due when their files change. `.ci/run` reads this file, and `.ci/steps` lists their files.
# Their sizes suit two slow cores. `.ci/soak` has the full sizes.

step_docs() {
  # With --document-private-items, links to private items work.
  RUSTDOCFLAGS="-D warnings -A rustdoc::private_intra_doc_links" cargo doc --locked --workspace --all-features --no-deps --keep-going --document-private-items
}

# Simulations

# `patched_cargo ARGUMENTS`: runs cargo in a copy of the repository that has the planted bugs. Cargo.lock changes there, because the
# product depends on the crate `planted`.
patched_cargo() {
  integration-tests/mistakes/apply "$SIMS_BUILD/src"
  (
    cd "$SIMS_BUILD/src" || exit
    CARGO_TARGET_DIR="$SIMS_BUILD" cargo "$@"
  )
}

# Optimises everything, which makes the simulations about eight times as fast.
step_build-sims() {
  patched_cargo build --profile sims -p seawall-integration-tests --bins
}

step_core-sim() {
  "$SIMS/seawall-sim" run --without link --without backup --seeds 1..701 --jobs "$(nproc)"
  "$SIMS/seawall-sim" twice --seeds 1..11
  "$SIMS/seawall-sim" links --seeds 1..101 --jobs "$(nproc)"
}

# In seed 100 the store is away for an hour, unless there is a link.
step_backup-sim() {
  "$SIMS/seawall-sim" backup --seeds 1..141 --jobs "$(nproc)"
  "$SIMS/seawall-sim" backup --without link --seeds 100..101
}

# Unoptimised, a single seed takes over a minute.
step_service-sim() {
  "$SIMS/seawall-sim" services --seeds 1..16
}

# Tests of the tests: each plants a bug and must notice it. One of them takes minutes and is left to the soak.
step_planted() {
  install_tool strace strace
  local -a skip=(--skip planted_bugs::a_missing_partition_sync_is_seen)
  [ "${SEAWALL_TEST_CHAOS:-}" != full ] || skip=()
  patched_cargo test --profile sims -p seawall-integration-tests --test it -- planted_bugs:: --test-threads 1 "${skip[@]}"
}

# The regression plans, and two of the planted bugs, others for each commit. `seawall-sim mutants` runs them all.
step_mutants() {
  "$SIMS/seawall-sim" regressions
  "$SIMS/seawall-sim" mutants --rotate "$(git rev-parse HEAD)" --count 2
}

step_torture() {
  "$SIMS/seawall-torture" all --step 5
}

step_fuzz() {
  "$TOOLS/seawall-fuzz" --inputs 2000
}

# The runs with random faults are left to the soak: they need optimised nodes that lose their unsynced data when they are killed.
step_network() {
  install_tool ip iproute2
  install_tool nft nftables
  install_tool iptables-legacy iptables
  local lacking="network faults between real processes: this machine permits no network namespaces"
  if_possible network "$lacking" "$TOOLS/seawall-network" pair-cut --times 3 --program "$SEAWALL"
}

# Tests of the release build

# Checks what happens and how much memory it takes. How long it takes is only printed.
step_hostile() {
  local hostile="$TOOLS/seawall-hostile"
  "$hostile" all --seconds 2 --program "$SEAWALL"
  "$hostile" garbage handshakes --tls --seconds 2 --program "$SEAWALL"
  "$hostile" overload --seconds 9 --program "$SEAWALL"
  "$hostile" large-requests --clients 4 --program "$SEAWALL"
  if_possible full-disk "full disks: this machine permits no loop devices" "$hostile" full-disk --program "$SEAWALL"
}

# `benchmark_works ARGUMENTS`: its figures do not matter, so exit code 3 (a goal was missed, or the machine was busy) is fine.
benchmark_works() {
  local code=0
  "$SEAWALL" bench "$@" || code=$?
  [ "$code" -eq 0 ] || [ "$code" -eq 3 ]
}

step_bench() {
  local -a short=(-n 1 --seconds 0.2 --bytes 32MiB --ideal-files 8MiB)
  benchmark_works compare --only os-64kib --only records --only latency-sync --only rounds --only consume --only wide "${short[@]}"
  benchmark_works metadata --clients 1,8 "${short[@]}"
  benchmark_works startup -n 1
  benchmark_works elections --seconds 1
  benchmark_works failover -n 1 --scenario controller-kill --standing 100
  benchmark_works footprint --partitions 30 --seconds 0.5
  benchmark_works large-cluster --brokers 12 --partitions 2000
}

# What the step `backup` leaves out: refusals, damage, expiry, and failures of brokers and of the store.
step_backup-faults() {
  backup_cases oddities refusals renamed outage full-disk offline clone linked locked compacted damage flips
}

# Clients log in, and are refused what they may not do.
step_kafka-access() {
  install_tool mvn maven
  install_tool npm npm
  install_tool go golang
  if_possible kafka "logins and ACLs: the clients cannot be installed here" "$CLIENTS/access/run" --program "$SEAWALL"
}

# What is deployed

readonly KUBERNETES_VALIDATE=1.37.0

# `validator VENV`: installs the validator into VENV unless it is there. `set -e` has no effect in it: it is called as a condition.
validator() {
  "$1/bin/kubernetes-validate" --version >/dev/null 2>&1 && return
  python3 -m venv --clear "$1" && "$1/bin/pip" install -q "kubernetes-validate==${KUBERNETES_VALIDATE}"
}

# Drives the console in Chromium, and compares each of its actions with the command that it shows.
step_console() {
  install_tool chromium chromium
  if_possible console "the console in a browser: Chromium or Playwright cannot be installed here" \
    integration-tests/console/run --program "$SEAWALL"
}

# Checks alert rules, Kubernetes manifests and systemd units with the tools that will read them.
step_manifests() {
  install_tool promtool prometheus
  if command -v promtool >/dev/null; then
    promtool check rules deploy/prometheus/alerts.yaml
    promtool check config deploy/prometheus/prometheus.yaml
  else
    skipped manifests "the rules for Prometheus: promtool cannot be installed here"
  fi
  local venv="$TARGET/manifests-venv"
  if validator "$venv"; then
    if_possible manifests "the Kubernetes manifests with TLS: there is no kubectl here" deploy/kubernetes/check "$venv/bin"
  else
    skipped manifests "the Kubernetes manifests: kubernetes-validate cannot be installed here"
  fi
  if_possible manifests "the systemd units: there is no systemd-analyze here" deploy/systemd/check
}

# Kills two data centres of the shipped compose project, one after the other, and cuts two off. Only the soak checks how long that takes.
# Then tries each layout's file, with its load balancer and its router.
step_compose() {
  install_tool dockerd docker.io
  install_tool docker-compose docker-compose
  install_tool debootstrap debootstrap
  install_minio
  if ! docker_engine; then
    skipped compose "losses of a data centre: Docker does not answer"
    return
  fi
  export IMAGE=seawall:ci WAN_IMAGE=seawall-wan:ci S3_IMAGE=seawall-s3:ci
  local code=0
  deploy/docker/build-local.sh "$SEAWALL" || code=$?
  if [ "$code" -eq 4 ]; then
    skipped compose "losses of a data centre: no base image can be made here"
    return
  fi
  [ "$code" -eq 0 ] || return "$code"
  local -a losses=(--losses 4 --outcomes-only)
  [ "${SEAWALL_TEST_CHAOS:-}" != full ] || losses=(--losses 20)
  "$TOOLS/seawall-dc-loss" "${losses[@]}" || code=$?
  integration-tests/src/compose/smoke || code=$?
  docker rmi "$IMAGE" "$WAN_IMAGE" >/dev/null
  docker rmi "$S3_IMAGE" >/dev/null 2>&1 || true
  return "$code"
}

# Tests the dashboard and the alerts with a real Prometheus.
step_observe() {
  install_tool prometheus prometheus
  if_possible observe "dashboard and alerts: there is no Prometheus here, or no loop device for a small disk" \
    "$TOOLS/seawall-observe" --program "$SEAWALL"
}
