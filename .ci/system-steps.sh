# shellcheck shell=bash
# The simulations and the tests with Kafka's clients that are part of every run. `.ci/run` reads this file.
# A run that is late makes them smaller, and never leaves one out.

# The unoptimised tests and their programs, as `cargo test --workspace` leaves them.
step_build-tools() {
  cargo test --locked --workspace --no-run
}

# Hundreds of seeds need an optimised simulator. If there is no time to build that, the unoptimised one runs a few.
step_few-seeds() {
  local simulator="$SIMS/seawall-simulator" drawn=1..301 others=1..21 build_seconds=700 failed=0
  if is_late "24 seeds of the simulator" "$build_seconds"; then
    simulator="$TOOLS/seawall-sim" drawn=1..21 others=1..3
  else
    patched_cargo build --profile sims -p seawall-simulator
  fi
  "$simulator" run --seeds "$drawn" --jobs "$(nproc)" || failed=1
  "$simulator" run --with link --seeds "$others" --jobs "$(nproc)" || failed=1
  "$simulator" run --with backup --seeds "$others" --jobs "$(nproc)" || failed=1
  "$simulator" reach --scene StoredRecordsGivenUp --plan integration-tests/tests/plans/stored-records-given-up.toml --seeds 1..21 || failed=1
  "$simulator" reach --scene ProducerReturnedToFormerLeader --plan integration-tests/tests/plans/missed-handover.toml --seeds 1..21 || failed=1
  "$simulator" reach --scene LinkTakenBack --plan integration-tests/tests/plans/link-taken-back.toml --seeds 1..41 || failed=1
  return "$failed"
}

# Compares our messages with the definitions in the jars of Kafka's tools.
kafka_messages() {
  local jars="$TARGET/clients/kafka-tools" jar
  install_tool unzip unzip
  for jar in "$jars"/kafka-clients-*.jar "$jars"/kafka-{group,transaction}-coordinator-[0-9]*.jar; do
    if ! unzip -qo "$jar" 'common/message/*.json' -d "$TARGET/clients"; then
      skipped kafka "Kafka's message definitions: they cannot be taken out of $jar"
      return
    fi
  done
  # With --workspace, cargo finds the test built already.
  KAFKA_MESSAGES="$TARGET/clients/common/message" cargo test --locked --workspace --lib every_message
}

# Runs small programs against three brokers, each with another Kafka client.
step_kafka-clients() {
  install_tool mvn maven
  install_tool npm npm
  install_tool go golang
  install_tool kcat kcat
  local folder="$TARGET/kafka-clients" brokers=127.0.0.1:27210 client failed=0
  local -a cluster=(--data-dir "$folder/dev")
  # Keeps the cluster from becoming the default one of this machine's user.
  local -x XDG_STATE_HOME="$folder"
  # An interrupted run may have left a cluster.
  [ ! -e "$folder/dev/dev.json" ] || "$SEAWALL" dev purge "${cluster[@]}"
  "$SEAWALL" dev "${cluster[@]}" --port-base 27100 --detach >/dev/null
  local -a chosen=(java kafka-tools confluent-kafka kafka-python aiokafka kafkajs sarama franz-go kcat)
  if is_late "four of Kafka's nine clients"; then chosen=(java kafka-tools confluent-kafka franz-go); fi
  for client in "${chosen[@]}"; do
    # kcat cannot create topics, so it comes last and has them created by the first record.
    [ "$client" != kcat ] || "$SEAWALL" -b "$brokers" config set auto.create.topics.enable=true >/dev/null || failed=1
    if_possible kafka "the Kafka client $client: it cannot be installed here" "$CLIENTS/run" "$client" -b "$brokers" || failed=1
  done
  [ "$failed" -eq 0 ] || echo "The logs of the brokers are in $folder/dev" >&2
  "$SEAWALL" dev stop "${cluster[@]}"
  kafka_messages || failed=1
  return "$failed"
}

# Members and brokers of a consumer group die, under both group protocols.
step_kafka-failover() {
  if_possible kafka "deaths in a consumer group: confluent-kafka cannot be installed here" \
    "$CLIENTS/failover/run" --outcomes-only --program "$SEAWALL"
}

# Programs pass records on in transactions, while they and the brokers die.
step_exactly-once() {
  install_tool mvn maven
  local -a size=(--quick)
  if is_late "40,000 records in transactions"; then size=(--records 40000); fi
  if_possible kafka "transactions while brokers and programs die: the clients cannot be installed here" \
    "$CLIENTS/exactly-once/run" "${size[@]}" --program "$SEAWALL" --copier "$TOOLS/seawall-copier"
}

# Sites, links and disks fail under applications. The other events are left to `.ci/soak`.
step_datacentres() {
  install_tool ip iproute2
  install_tool iptables-legacy iptables
  local -a events=(2.5dc-kill-dc 2.5dc-cut-link cut-leader replaced-leader 2dc-kill-dc)
  if is_late "two of five failures of sites"; then events=(2.5dc-kill-dc 2dc-kill-dc); fi
  if_possible datacentres "failures of sites: this machine permits no network namespaces, or lacks confluent-kafka" \
    "$CLIENTS/datacentres/run" --runs 1 --outcomes-only --program "$SEAWALL" --wan "$TOOLS/seawall-network" "${events[@]}"
}

# Applications of three clients follow a link to its other cluster, and pipelines stay exact when a region is lost.
step_links() {
  install_tool mvn maven
  install_tool go golang
  local runs=2
  if is_late "one run of each event of a link"; then runs=1; fi
  if_possible kafka "applications across switches of a link: the clients cannot be installed here" \
    "$CLIENTS/links/run" --runs "$runs" --outcomes-only --program "$SEAWALL" \
    switchover failover follow many-groups abort streams-state former-owner
}

# `backup_cases CASE...`: runs these cases of backup and restore against MinIO.
backup_cases() {
  install_tool go golang
  install_minio
  if_possible backup "backup and restore with real processes: MinIO or confluent-kafka cannot be installed here" \
    "$CLIENTS/backup/run" --outcomes-only --program "$SEAWALL" "$@"
}

# Destroys a cluster, and then parts of another, and restores them from MinIO.
step_backup() {
  backup_cases disaster mistakes
}
