# shellcheck shell=bash
# What the `run` script of a Python suite begins with. It sets `here`, `clients`, `target` and `interpreter`, and makes `testkit` importable.
set -euo pipefail
here="$(dirname "$(realpath "$0")")"
PYTHONPATH="$(dirname "$(realpath "${BASH_SOURCE[0]}")")"
clients="${PYTHONPATH%/*}/clients"
# shellcheck disable=SC2034 # The suites use it.
target="$(realpath -m "${CARGO_TARGET_DIR:-"$clients/../../target"}")"
export PYTHONPATH PYTHONDONTWRITEBYTECODE=1
# shellcheck source=integration-tests/python/interpreter.sh
source "$PYTHONPATH/interpreter.sh"

# `lacks WHAT`: ends with the exit code for a machine on which the suite cannot run.
lacks() {
  echo "${here##*/}: $1 cannot be installed or found here"
  exit 4
}

# `make_venv FOLDER [REQUIREMENTS]`: by default with confluent-kafka, which the kit needs.
make_venv() {
  ensure_venv "$1" &&
    "$1/bin/pip" install -q --disable-pip-version-check --only-binary :all: -r "${2:-$clients/confluent-kafka/requirements.txt}"
}

# `fetch_jars POM FOLDER`
fetch_jars() {
  mvn -q -B -f "$1" org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$2"
}
