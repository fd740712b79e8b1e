import { GENERATED_NOTICE, type RenderedFile } from "./files.ts"

/** Returns the script that applies a new render to a running Compose project. `names` are its services. */
export function rolloutScript(names: ReadonlyArray<string>, image: string): RenderedFile {
  const named = (prefix: string): string => names.filter((name) => name.startsWith(prefix)).join(" ")
  const text = `${GENERATED_NOTICE}
# \`docker compose up\` restarts all changed services at once, and skips the gate. This script does neither.
# Its arguments are passed to \`lockstep upgrade\`.
set -eu
cd "$(dirname "$0")"
image=${image}
servers="${named("server-")}"
replicas="${named("replica-")}"
${ROLLOUT}${names.includes("gateway") ? "recreate --wait gateway\n" : ""}${names.includes("backup") ? "docker compose up -d backup\n" : ""}`
  return { path: "rollout.sh", text }
}

const ROLLOUT = String.raw`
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
# A new key works only after the servers have loaded it.
for server in $(docker compose ps --services --status running); do
  case $server in server-*) docker compose exec -T "$server" kill -HUP 1 ;; esac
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
