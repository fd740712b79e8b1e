import { hasPlacedGroup, type Manifest } from "../manifest/manifest.ts"
import { GENERATED_NOTICE, type RenderedFile } from "./files.ts"

/** Returns the script that applies a new render to a running Compose project. `names` are its services. */
export function rolloutScript(manifest: Manifest, names: ReadonlyArray<string>, image: string): RenderedFile {
  const named = (prefix: string): string => names.filter((name) => name.startsWith(prefix)).join(" ")
  const text = `${GENERATED_NOTICE}
# \`docker compose up\` restarts all changed services at once, and skips the gate. This script does neither.
# Its arguments are passed to \`lockstep upgrade\`.
set -eu
cd "$(dirname "$0")"
image=${image}
server_image=${manifest.log.image}
servers="${named("server-")}"
replicas="${named("replica-")}"
${BUILD}${hasPlacedGroup(manifest) ? DRAIN : ""}${ROLLOUT}${names.includes("gateway") ? "recreate --wait gateway\n" : ""}${names.includes("backup") ? "docker compose up -d backup\n" : ""}`
  return { path: "rollout.sh", text }
}

const BUILD = String.raw`
recreate() { docker compose up -d --no-deps --force-recreate "$@" </dev/null; }

# The command runs inside the network, where it cannot reach Docker. It prints each replica to restart.
upgrade() {
  {
    docker compose run --rm -T operator upgrade --restart 'echo recreate {replica}' "$@" 2>&1 && echo "exit 0" || echo "exit $?"
  } | {
    while IFS= read -r line; do
      case $line in
      # If this fails, the command gives up waiting for the replica, and reports it.
      "recreate "*) recreate "$(echo "$line" | sed 's/recreate /replica-/' | tr A-Z a-z)" || true ;;
      "exit "*) code=$(echo "$line" | cut -d' ' -f2) ;;
      *) printf '%s\n' "$line" ;;
      esac
    done
    exit "$code"
  }
}

docker compose build
`

const DRAIN = String.raw`
# Replicas that have left the manifest hand over their partitions while the servers still accept their keys.
present=$(docker compose ps -a --format '{{.Service}}')
running=$(docker compose ps --status running --format '{{.Service}}')
leaving= joining=
for service in $running; do
  case $service in replica-*) printf '%s\n' $replicas | grep -qxF "$service" || leaving="$leaving $service" ;; esac
done
for service in $replicas; do echo "$present" | grep -qxF "$service" || joining="$joining $service"; done
if [ -n "$leaving" ] && [ -n "$joining" ]; then
  echo "The manifest both adds$joining and removes$leaving. No container was changed." >&2
  echo "Next: add first, and remove in a second rollout" >&2
  exit 3
elif [ -n "$leaving" ]; then
  docker compose run --rm -T operator apply
  docker compose up -d --no-recreate --remove-orphans
fi

`

const ROLLOUT = String.raw`# A new key works only after the servers have loaded it.
for server in $(docker compose ps --services --status running); do
  case $server in server-*) docker compose exec -T "$server" kill -HUP 1 ;; esac
done

# The servers get a new image first, because new replicas may refuse the old one.
for server in $servers; do
  for container in $(docker compose ps -aq "$server"); do
    [ "$(docker inspect -f '{{.Config.Image}}' "$container")" != "$server_image" ] || continue
    docker compose up -d --wait --no-deps --no-recreate $servers
    recreate --wait "$server"
  done
done

outdated=no
for container in $(docker compose ps -aq $replicas); do
  [ "$(docker inspect -f '{{.Config.Image}}' "$container")" = "$image" ] || outdated=yes
done
if [ $outdated = yes ]; then
  upgrade "$@"
  remaining=$servers
else
  docker compose up -d --no-recreate
  remaining="$servers $replicas"
fi
for service in $remaining; do
  docker compose up -d --wait --no-deps --no-recreate $servers $replicas
  recreate --wait "$service"
done
recreate operator
`
