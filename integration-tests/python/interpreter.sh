# shellcheck shell=bash
# Chooses the Python that packages are installed for. It sets `interpreter`, and `interpreter_version` for the keys of caches.
#
# `.python-version` says 3.14 because lz4, which kafka-python compresses with, has no wheel for 3.15. pyenv finds that file only from a
# folder of the repository, and packages are installed outside of it, so the choice is made here, once, as an absolute path.
# A machine without that version gets its `python3`, with which everything but kafka-python can be installed.
interpreter="$(
  cd "$(dirname "$(realpath "${BASH_SOURCE[0]}")")/../.." || exit
  "$(command -v "python$(<.python-version)" || echo python3)" -c 'import sys; print(sys.executable)'
)"
interpreter_version="$("$interpreter" -V)"

# `ensure_venv FOLDER`: keeps the virtual environment if it is of this Python, and makes an empty one otherwise.
ensure_venv() {
  { [ -x "$1/bin/pip" ] && [ "$("$1/bin/python" -V 2>/dev/null)" = "$interpreter_version" ]; } || "$interpreter" -m venv --clear "$1"
}
