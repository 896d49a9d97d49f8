# shellcheck shell=bash
# What the parts of docker/test share. Each part has a compose project of its own, which is removed when it ends.
set -Eeuo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")"
part=${0##*/}
project=${KAVKA_IMAGE:?run this through docker/test}-$part
compose_file=$part.yaml
label=kavka.test=$project

say() { printf 'docker/test %3ds: %s: %s\n' "$((EPOCHSECONDS - BEGAN))" "$part" "$*"; }
compose() { docker compose --progress quiet --project-name "$project" -f "$compose_file" "$@"; }
up_flags=(--no-build --detach --wait --wait-timeout 90)
up() { compose up "${up_flags[@]}" "$1"; }
up_all() { compose up "${up_flags[@]}"; }
container_of() { compose ps --all --quiet "$1"; }
# These run containers outside of compose. `start` prints the container's id.
run() { docker run --rm --label "$label" "$@"; }
start() { docker run --detach --label "$label" "$@"; }

containers() {
  docker ps --all --quiet --filter "label=$label"
  docker ps --all --quiet --filter "label=com.docker.compose.project=$project"
}

cleanup() {
  local status=$? container
  trap - ERR
  set +e
  for container in $(containers); do
    if docker logs "$container" 2>&1 | grep panicked; then status=1; fi
    if [ "$status" != 0 ]; then
      docker inspect --format '--- {{.Name}}: {{json .State}}' "$container"
      docker logs --tail 40 "$container"
    fi
  done >&2
  containers | xargs --no-run-if-empty docker rm --force --volumes >/dev/null 2>&1
  if [ -e "$compose_file" ]; then compose down --volumes --timeout 0 >/dev/null 2>&1; fi
  exit "$status"
}
trap cleanup EXIT
trap 'echo "docker/tests/$part: failed at line $LINENO: $BASH_COMMAND" >&2' ERR

# prints TEXT COMMAND...: the command must succeed and print the text.
prints() {
  local output
  output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] && return
  printf 'Expected success and "%s" from: %s\n%s\n' "$1" "${*:2}" "$output" >&2
  return 1
}

# refuses TEXT COMMAND...: the command must fail and print the text.
refuses() {
  local output
  ! output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] && return
  printf 'Expected a failure and "%s" from: %s\n%s\n' "$1" "${*:2}" "$output" >&2
  return 1
}

# becomes_healthy CONTAINER
becomes_healthy() {
  local health
  for _ in $(seq 200); do
    health=$(docker inspect --format '{{.State.Health.Status}}' "$1")
    [ "$health" != starting ] && break
    sleep 0.3
  done
  test "$health" = healthy
}

# stop CONTAINER: by SIGTERM, which a node answers itself; the engine would kill it after ten seconds.
stop() {
  local begin code
  begin=$(date +%s%N)
  docker stop --time 10 "$1" >/dev/null
  code=$(docker inspect --format '{{.State.ExitCode}}' "$1")
  say "stopped in $((($(date +%s%N) - begin) / 1000000)) ms with exit code $code"
  test "$code" = 0
}

# produce CONTAINER TEXT FLAG... and consume CONTAINER FLAG... use the first record of the topic `orders`.
produce() { echo "$2" | docker exec --interactive "$1" kavka console-producer --topic orders --sync "${@:3}"; }
consume() {
  docker exec "$1" kavka console-consumer --topic orders --from-beginning --max-messages 1 --timeout-ms 30000 "${@:2}"
}
