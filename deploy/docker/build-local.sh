#!/usr/bin/env bash
# Builds the images of deploy/compose without any registry: a base from Debian's packages, the binary from this machine.
#   deploy/docker/build-local.sh [BINARY]    default: target/release/seawall
# Needs docker, and for the first base image root and debootstrap. Everything else is in the base already.
# If `minio` is on the PATH, it also builds an image of that: S3_IMAGE=seawall-s3:local lets backup.yaml use it.
set -euo pipefail
here="$(cd "$(dirname "$0")" && pwd)"
root="$(cd "$here/../.." && pwd)"
binary="${1:-${CARGO_TARGET_DIR:-$root/target}/release/seawall}"
# The last number rises when the base gets another package, so that an older one is not used.
base="${BASE:-seawall-base:bookworm-3}"

[ -x "$binary" ] || {
  echo "no binary at $binary: build it with \`cargo build --release\`, or name another" >&2
  exit 4
}

docker version >/dev/null || exit 4

if ! docker image inspect "$base" >/dev/null 2>&1; then
  command -v debootstrap >/dev/null || {
    echo "no image $base, and no debootstrap to make it with: install the package \`debootstrap\`, or name an image in BASE" >&2
    exit 4
  }
  echo "making the base image $base from Debian's packages, once" >&2
  work="$(mktemp -d)"
  trap 'rm -rf "$work"' EXIT
  debootstrap --variant=minbase --include=iproute2,ca-certificates,python3,haproxy bookworm "$work/root" >"$work/log" 2>&1 || {
    tail -20 "$work/log" >&2
    exit 4
  }
  # What an image never reads.
  rm -rf "$work"/root/var/cache/apt/archives/*.deb "$work"/root/var/lib/apt/lists/* "$work"/root/usr/share/{doc,man,locale,info}
  tar -C "$work/root" -c . | docker import - "$base" >/dev/null
fi

# A context of its own: the binary without its symbols, and the two scripts of the image.
context="$(mktemp -d)"
trap 'rm -rf "$context" "${work:-$context}"' EXIT
strip --strip-all -o "$context/seawall-prebuilt" "$binary"
install -D -m 0755 -t "$context/deploy/docker" "$here/entrypoint" "$here/run-as-kafka"
export DOCKER_BUILDKIT="${DOCKER_BUILDKIT:-0}"
# `image NAME ARGUMENTS...`: what docker says is of interest only when it fails.
image() {
  local name="$1" said
  shift
  said="$(docker build -q -t "$name" --build-arg BASE="$base" "$@" 2>&1)" || {
    echo "$said" >&2
    exit 1
  }
  echo "$name"
}
image "${IMAGE:-seawall:local}" -f "$root/deploy/Dockerfile" --build-arg BUILDER="$base" "$context"
image "${WAN_IMAGE:-seawall-wan:local}" -f "$here/wan.Dockerfile" "$here"
if minio="$(command -v minio)"; then
  mkdir "$context/s3"
  cp -L "$minio" "$context/s3/minio"
  image "${S3_IMAGE:-seawall-s3:local}" -f "$here/s3.Dockerfile" "$context/s3"
fi
docker image prune -f --filter label=seawall.stage=build >/dev/null
