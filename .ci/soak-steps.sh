# shellcheck shell=bash
# The long tests. `.ci/soak` reads this file.
# Keep each step short, since an interrupted one starts over. More repetitions come from more passes.

declare -a STEPS=(
  core-sim link-sim backup-sim hard-seeds regressions service-sim torture
  everything network datacentres links backup failover exactly-once access hostile drills silent-drills assertions client-assertions
  little-memory
  differential systems suites backlog bench traffic balancer console console-scale observe manifests compose install docs planted remove-checks
)
# A hunt can take minutes, so each planted bug is a step of its own.
for patch in integration-tests/mistakes/[a-z]*.patch; do
  STEPS+=("bug:$(basename "$patch" .patch)")
done
# So is each fuzz target, and each kind of hostile client. If a table has changed its form, `grep` fails and ends the soak.
fuzz_targets="$(grep -oP '^ +target\("\K[a-z-]+' integration-tests/src/fuzz/mod.rs)"
attacks="$(grep -oP '^ +\("\K[a-z-]+(?=", Attack::)' integration-tests/src/hostile/attacks.rs)"
for name in $fuzz_targets; do STEPS+=("fuzz:$name"); done
for name in $attacks; do STEPS+=("hostile:$name"); done
readonly CLIENTS=integration-tests/clients
readonly CLONE="$PWD"
readonly SEAWALL="$TARGET/release/seawall" SIMS="$TARGET/sims-build/sims"
readonly CHECKED="$SIMS/seawall-power-loss"
readonly POWER_LOSS_TEST=chaos::acknowledged_records_survive_power_loss_anywhere

# `with_cluster PROGRAM COMMAND...`: runs COMMAND with the arguments `-b` and the address of a new dev cluster of PROGRAM.
with_cluster() (
  program="$1"
  shift
  export XDG_STATE_HOME="$TARGET/soak"
  trap '"$program" dev purge --data-dir "$TARGET/soak/dev"' EXIT
  "$program" dev --data-dir "$TARGET/soak/dev" --port-base 27100 --no-kafka-port --detach >/dev/null || exit 1
  "$@" -b 127.0.0.1:27210
)

# `ci_steps STEP...`: runs these steps of .ci/run. Returns 4 if they had to skip something on this machine.
ci_steps() {
  .ci/run "$@"
  if grep -q '^NOT TESTED' "$CACHE/remarks"; then return 4; fi
}

# Installs the last commit as a user of cargo would, and runs the README's tour with it.
install_from_git() {
  # Cargo moves the program out of the target folder, where later steps need it.
  cp "$SEAWALL" "$SEAWALL.kept"
  trap 'mv "$SEAWALL.kept" "$SEAWALL"' EXIT
  RUSTFLAGS='' cargo install --locked --force --git "file://$CLONE" --rev "$(git rev-parse HEAD)" --root "$TARGET/installed" seawall
  "$TARGET/installed/bin/seawall" --version | grep -F "$(git rev-parse HEAD | cut -c 1-7)"
  integration-tests/manual/run --program "$TARGET/installed/bin/seawall" README.md
}

# `drills NAME OPTION...`: runs every drill. Each pause must be as predicted.
drills() {
  "$SEAWALL" drill run all "${@:2}" --report "$TARGET/$1.html" --keep-logs "$TARGET/drill-logs" | tee "$TARGET/$1.txt" || return 1
  ! grep "not as predicted" "$TARGET/$1.txt"
}

# Drills of clusters that cannot keep their promise.
failing_drills() {
  local setting code
  for setting in acks=1 survive=broker; do
    code=0
    "$SEAWALL" drill run dc --layout 2.5dc -X "$setting" || code=$?
    if [ "$code" -ne 3 ]; then
      echo "the drill with $setting has exited with $code, and not with 3" >&2
      return 1
    fi
  done
}

# `step NAME SEED`: runs one step, and stops it at its first failure.
step() (
  set -e
  seed="$2"
  case "$1" in
    # These slow steps of .ci/run have only one size.
    docs | bench | console | manifests | observe) ci_steps "$1" ;;
    compose) SEAWALL_TEST_CHAOS=full ci_steps compose ;;
    # The other steps test the release build. These nodes have debug assertions and overflow checks.
    assertions)
      export SEAWALL_TEST_CHAOS=full
      cargo test --locked --workspace --no-fail-fast --test it -- --skip "$POWER_LOSS_TEST"
      # At full size this test needs 2,500 changes of metadata within one outage, which is too much for unoptimised nodes.
      # The soak has brought these sources up to date with `build-sims`.
      env -C "$TARGET/sims-build/src" CARGO_TARGET_DIR="$TARGET/sims-build" \
        cargo test --profile sims -p seawall-integration-tests --test it -- "$POWER_LOSS_TEST"
      "$SIMS/seawall-hostile" all --program "$CHECKED"
      ;;
    client-assertions)
      "$SIMS/seawall-kafka-differential" --seeds "$seed..$((seed + 100))" --program "$CHECKED"
      "$CLIENTS/failover/run" --outcomes-only --program "$CHECKED"
      "$CLIENTS/exactly-once/run" --quick --program "$CHECKED"
      "$CLIENTS/access/run" --program "$CHECKED"
      with_cluster "$CHECKED" "$CLIENTS/run" java kafka-tools confluent-kafka kafka-python aiokafka kafkajs sarama franz-go
      ;;
    install) install_from_git ;;
    differential) "$SIMS/seawall-kafka-differential" --seeds "$seed..$((seed + 300))" --program "$SEAWALL" ;;
    systems) "$CLIENTS/systems/run" all --program "$SEAWALL" ;;
    suites) PATH="$TARGET/release:$PATH" with_cluster "$SEAWALL" "$CLIENTS/suites/run" all ;;
    backlog) with_cluster "$SEAWALL" "$CLIENTS/run" franz-go-backlog ;;
    failover | access) "$CLIENTS/$1/run" --program "$SEAWALL" ;;
    exactly-once) "$CLIENTS/exactly-once/run" --program "$SEAWALL" --copier "$SIMS/seawall-copier" ;;
    hostile:handshakes) "$SIMS/seawall-hostile" handshakes --tls --program "$SEAWALL" ;;
    hostile:*) "$SIMS/seawall-hostile" "${1#hostile:}" --turns 3 --strict --program "$SEAWALL" ;;
    hostile)
      "$SIMS/seawall-hostile" garbage --tls --program "$SEAWALL"
      "$SIMS/seawall-hostile" large-requests --program "$SEAWALL"
      "$SIMS/seawall-hostile" overload --seconds 60 --program "$SEAWALL"
      "$SIMS/seawall-hostile" full-disk --program "$SEAWALL"
      ;;
    service-sim) "$SIMS/seawall-sim" services --seeds "$seed..$((seed + 100))" ;;
    planted) SEAWALL_TEST_CHAOS=full .ci/run planted ;;
    remove-checks) integration-tests/mistakes/remove-checks --folder "$TARGET/remove-checks" ;;
    bug:*) "$SIMS/seawall-sim" mutants --only "${1#bug:}" ;;
    torture) "$SIMS/seawall-torture" all ;;
    fuzz:*) "$SIMS/seawall-fuzz" --target "${1#fuzz:}" --inputs 200000 --seed "$seed" ;;
    network)
      "$SIMS/seawall-network" run --seed "$seed" --minutes 5
      # Each cut doubles the time until the follower is taken back, so the ten cuts are spread over two clusters.
      for _ in 1 2; do "$SIMS/seawall-network" pair-cut --times 5; done
      ;;
    datacentres) "$CLIENTS/datacentres/run" --program "$SEAWALL" --wan "$SIMS/seawall-network" --runs 1 --outcomes-only ;;
    everything) "$CLIENTS/everything/run" --seed "$seed" --minutes 15 --program "$SEAWALL" --checker "$SIMS/seawall-check" ;;
    drills)
      drills "$1" --layout 1dc,3dc,2.5dc,2dc,2regions
      failing_drills
      ;;
    silent-drills) drills "$1" --fault freeze,cut ;;
    # The full rate saturates two slow cores, on which both regions run.
    links) "$CLIENTS/links/run" --program "$SEAWALL" --runs 4 --rate 400 --outcomes-only ;;
    little-memory) "$CLIENTS/links/run" --program "$SEAWALL" little-memory ;;
    backup) ci_steps backup backup-faults ;;
    # Shows that the benchmark works. Figures of so short a run mean nothing.
    traffic) "$CLIENTS/bench/run" traffic --seawall "$SEAWALL" --kafka "$TARGET/kafka-jars" --turns 1 --seconds 1 --warm-up 3 --json "$TARGET/traffic.json" ;;
    # Planning for 100,000 partitions on 100 brokers. An election can wait only for the times that it prints as "under the lock".
    balancer) BALANCE_PARTITIONS=100000 .ci/cargo test --locked --release -p seawall-controller --lib balance::tests::scale -- --nocapture ;;
    console-scale) integration-tests/console/run --program "$SEAWALL" scale ;;
    link-sim) "$SIMS/seawall-sim" links --seeds "$seed..$((seed + 500))" --jobs "$(nproc)" ;;
    backup-sim) "$SIMS/seawall-sim" backup --seeds "$seed..$((seed + 500))" --jobs "$(nproc)" ;;
    core-sim) "$SIMS/seawall-sim" run --seeds "$seed..$((seed + 2000))" --jobs "$(nproc)" ;;
    hard-seeds)
      "$SIMS/seawall-sim" run --hopeless --seeds "$seed..$((seed + 300))" --jobs "$(nproc)"
      "$SIMS/seawall-sim" run --recovering --seeds "$seed..$((seed + 300))" --jobs "$(nproc)"
      "$SIMS/seawall-sim" run --with groups --with transactions --with compaction --with recoveries --with moves --seeds "$seed..$((seed + 500))" --jobs "$(nproc)"
      ;;
    regressions)
      "$SIMS/seawall-sim" regressions
      "$SIMS/seawall-sim" pairs
      "$SIMS/seawall-sim" twice --seeds "$seed..$((seed + 100))"
      ;;
  esac
)
