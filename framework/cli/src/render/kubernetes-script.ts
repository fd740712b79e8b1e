import { managesServers } from "../manifest/existing-cluster.ts"
import { hasPlacedGroup } from "../manifest/manifest.ts"
import { firstWorkersOf } from "../manifest/workers.ts"
import { serverVolumeSizeOf } from "./chart-values.ts"
import { GENERATED_NOTICE, type RenderedFile } from "./files.ts"
import { CLI_COMMAND } from "./image.ts"
import {
  type KubernetesReadyManifest,
  type PodImage,
  RELEASE_LABEL,
  statefulSetNumberingOf,
  toKubernetesQuantity,
  workerCountOf,
} from "./pods.ts"
import { namespaceOf, resourceNameOf } from "../manifest/kubernetes.ts"

export const SCRIPT_NAME = "lockstep.sh"
export const ARCHIVE_READER_FILE = "archive-reader.yaml"

/**
 * Returns the script that operates a project on Kubernetes from the operator's machine. It uses the operator's
 * own kubectl, so no pod needs access to the Kubernetes API.
 */
export function kubernetesScript(manifest: KubernetesReadyManifest, image: PodImage): RenderedFile {
  const [replicas, servers] = [manifest.replicas, managesServers(manifest) ? manifest.log.servers : []]
  const { start, prefix } = statefulSetNumberingOf(replicas)
  // validation has limited all of these to characters that need no escaping in the shell or in JSON
  const settings = {
    namespace: namespaceOf(manifest),
    replicas: resourceNameOf(manifest, "replica"),
    workers: resourceNameOf(manifest, "worker"),
    servers: managesServers(manifest) ? resourceNameOf(manifest, "nats") : "",
    operator: resourceNameOf(manifest, "operator"),
    backup: resourceNameOf(manifest, "backup"),
    backup_claim: manifest.backups?.to ?? "",
    replica_names: replicas.map(({ name }) => name).join(" "),
    server_names: servers.map(({ name }) => name).join(" "),
    first: start,
    prefix,
    count: firstWorkersOf(manifest).length,
    worker_count: workerCountOf(manifest),
    replica_zones: zoneListOf(hasPlacedGroup(manifest) ? firstWorkersOf(manifest) : []),
    server_zones: zoneListOf(servers.length > manifest.log.copies ? servers : []),
    image: image.reference,
    release: image.release,
    replica_size: toKubernetesQuantity(manifest.kubernetes.storage),
    server_size: serverVolumeSizeOf(manifest),
    cli: CLI_COMMAND.join(" "),
  }
  const assignments = Object.entries(settings).map(([name, value]) => `${name}='${value}'`)
  const parts = [HEADER, assignments.join("\n"), BASICS, INSTALL, UPGRADE, REPLACE, ZONES, ARCHIVES, DISPATCH]
  return { path: SCRIPT_NAME, text: `${parts.join("\n\n")}\n` }
}

/** Returns `name=number` for each member, with one number for each zone. Empty unless two members share a zone. */
function zoneListOf(members: KubernetesReadyManifest["replicas"]): string {
  const zones = members.map(({ name, zone }) => zone ?? name)
  if (new Set(zones).size === members.length) return ""
  return members.map(({ name, zone }) => `${name}=${zones.indexOf(zone ?? name)}`).join(" ")
}

const HEADER = `#!/bin/sh
${GENERATED_NOTICE}
set -eu`

const BASICS = `# How long to wait for pods and volumes.
wait_seconds=600
timeout=\${wait_seconds}s

k() { kubectl --namespace "$namespace" "$@"; }
say() { printf '%s\\n' "$*" >&2; }
fail() { say "$2"; say "Next: $3"; exit "$1"; }
# Prints a field of the replicas' StatefulSet, or nothing if that does not exist.
live() { k get statefulset "$replicas" --ignore-not-found -o "jsonpath=$1"; }
# Prints the names of the further workers' StatefulSets.
worker_sets() { k get statefulsets -l "lockstep/member=$workers" -o 'jsonpath={.items[*].metadata.name}'; }

# Sets $pod to the operator's pod. While it is being replaced, there are two.
find_operator() {
  pods=$(k get pods -l "lockstep/member=$operator" --field-selector status.phase=Running \\
    --sort-by .metadata.creationTimestamp -o name)
  pod=$(echo "$pods" | tail -n 1)
  [ -n "$pod" ] || fail 3 "No pod of $operator is running in namespace $namespace. Nothing was changed." "sh $0 install"
}

lockstep() {
  find_operator
  k exec "$pod" -- $cli "$@"
}

# Enlarges the bound claims with label $1 that are smaller than $2, and waits until they have grown.
grow() {
  small=$(small_claims "$@")
  for claim in $small; do
    k patch pvc "$claim" -p '{"spec":{"resources":{"requests":{"storage":"'"$2"'"}}}}' ||
      fail 4 "Volume $claim cannot grow to $2." "use a storage class with allowVolumeExpansion, or keep the former size in the manifest"
  done
  deadline=$(($(date +%s) + wait_seconds))
  while [ -n "$small" ]; do
    [ "$(date +%s)" -lt "$deadline" ] ||
      fail 4 "These volumes have not grown yet: $(echo $small). Some storage drivers need a restart of the pod." "see kubectl -n $namespace describe pvc, then run sh $0 install"
    sleep 1
    small=$(small_claims "$@")
  done
}

small_claims() {
  claims=$(k get pvc -l "$1" -o 'jsonpath={range .items[*]}{.metadata.name} {.status.capacity.storage}{"\\n"}{end}') || exit
  echo "$claims" | awk -v wanted="$2" '
    function bytes(size, unit) {
      unit = size; sub(/^[0-9.]+/, "", unit)
      return size * (unit ~ /i$/ ? 1024 : 1000) ^ (unit == "" ? 0 : index("KMGTP", toupper(substr(unit, 1, 1))))
    }
    NF == 2 && bytes($2) < bytes(wanted) { print $1 }'
}

grow_all() {
  grow "lockstep/member=$replicas" "$replica_size"
  [ "$worker_count" = 1 ] || grow "lockstep/member=$workers" "$replica_size"
  [ -z "$servers" ] || grow "app.kubernetes.io/instance=$servers" "$server_size"
}`

const INSTALL = `# Creates or updates all objects. Restarts no replica: a new pod template waits for "upgrade".
install() {
  here=$(dirname "$0")
  retire_replicas
  grow_all
  apply_objects
  refresh_files "$replicas"
  [ "$worker_count" = 1 ] || refresh_files "$workers"
  check_schedule
  [ -z "$servers" ] || install_servers "$@"
  wait_for_operator
  grow_all # the claims of new pods have the size with which their StatefulSet was created
  if [ "$(live '{.status.currentRevision}')" = "$(live '{.status.updateRevision}')" ]
  then say "Next: sh $0 apply"
  else say "The replicas keep their image, settings and secrets until you run: sh $0 upgrade"
  fi
}

# A StatefulSet's volumeClaimTemplates cannot change, so this keeps the size that they have.
apply_objects() {
  size=$(live '{.spec.volumeClaimTemplates[0].spec.resources.requests.storage}')
  objects=$(kubectl kustomize "$here")
  printf '%s\\n' "$objects" | sed "s/ storage: $replica_size\\$/ storage: \${size:-$replica_size}/" | k apply -f - "$@"
}

# Any change to a pod makes its kubelet refresh the mounted files, which otherwise takes a minute.
refresh_files() {
  k annotate pods -l "lockstep/member=$1" --overwrite "lockstep/installed=$(date +%s)" >/dev/null || :
}

check_schedule() {
  if [ -z "$backup_claim" ]; then
    # An operator who has never scheduled backups may have no right to CronJobs.
    for job in $(k get cronjobs -l "lockstep/member=$backup" -o name 2>/dev/null); do k delete "$job"; done
  elif [ -z "$(k get pvc "$backup_claim" --ignore-not-found -o name)" ]; then
    say "Warning: no backup can run until you create the PersistentVolumeClaim $backup_claim in namespace $namespace."
  fi
}

install_servers() {
  helm upgrade --install --namespace "$namespace" "$servers" nats/nats -f "$here/nats-values.yaml" "$@"
  refresh_files "$servers"
  k rollout status "statefulset/$servers" --timeout "$timeout" ||
    fail 4 "Not all servers are ready." "kubectl -n $namespace describe pods -l lockstep/member=$servers"
}

wait_for_operator() {
  k rollout status "deployment/$operator" --timeout "$timeout" ||
    fail 4 "The pod of $operator has not started." "push $image, or see kubectl -n $namespace describe pods -l lockstep/member=$operator"
}

# Removes replicas from their groups while their pods and keys still exist, because they may hold data.
retire_replicas() {
  range=$(live '{.spec.replicas} {.spec.ordinals.start}')
  [ -n "$range" ] || return 0
  sets=$(worker_sets)
  kept=1 surplus=
  for set in $sets; do
    if [ "\${set##*-}" -lt "$worker_count" ]; then kept=$((kept + 1)); else surplus="$surplus $set"; fi
  done
  # A new StatefulSet has no running template, so its pods would skip the gate.
  if [ "$kept" -lt "$worker_count" ]; then
    outdated=$(k get pods -l "lockstep/member=$replicas,${RELEASE_LABEL}!=$release" -o name)
    [ -z "$outdated" ] ||
      fail 3 "The manifest adds workers, but the replicas run another release. Nothing was changed." "upgrade first, and raise workers afterwards"
  fi
  set -- $range 0
  [ -n "$surplus" ] || [ "$first" -gt "$2" ] || [ $((first + count)) -lt $(($1 + $2)) ] || return 0
  [ "$kept" = "$worker_count" ] && [ "$first" -ge "$2" ] && [ $((first + count)) -le $(($1 + $2)) ] ||
    fail 3 "The manifest both adds and removes replicas. Nothing was changed." "add first and remove afterwards, or keep the names and run sh $0 replace NAME"
  apply_objects -l "lockstep/member=$operator"
  wait_for_operator
  apply
  [ -z "$surplus" ] || k delete statefulset $surplus
}`

const UPGRADE = `# Runs "lockstep upgrade" in the operator's pod, which has the new image, and restarts the pods that it names.
upgrade() {
  find_operator
  container='spec.containers[0].image'
  [ "$(k get "$pod" -o "jsonpath={.$container}") $(live "{.spec.template.$container}")" = "$image $image" ] ||
    fail 3 "Image $image is not installed. Nothing was changed." "sh $0 install"
  sets="$replicas $(worker_sets)"
  # The output may quote callers' data, which cannot contain this word.
  word=$(od -An -N12 -tx1 /dev/urandom | tr -d ' ')
  { {
    code=0
    k exec "$pod" -- $cli upgrade --restart "echo $word restart {replica}" "$@" 2>&1 >&3 || code=$?
    echo "$word exit $code"
  } | follow_upgrade; } 3>&1
  for argument; do case $argument in --dry-run* | --help | -h | --version | -v) return 0 ;; esac; done
  finish_upgrade
}

follow_upgrade() {
  held=$sets
  while IFS= read -r line; do
    case $line in
      *"$word exit "*) return "\${line##* }" ;;
      *"$word restart "*)
        # The gate has passed, so from now on every pod may start with the new template.
        target=$(pod_of "$replicas" "\${line##* }")
        for set in \${held:-\${target%-*}}; do set_strategy "$set" '{"type":"OnDelete"}'; done
        held=
        k delete pod "$target" --wait=false --ignore-not-found >&2 </dev/null ;;
      *) say "$line" ;;
    esac
  done
  return 1
}

# Lets Kubernetes restart the pods that differ only in settings or keys, and then holds back the next template.
finish_upgrade() {
  outdated=$(k get pods -l "lockstep/member in ($replicas,$workers),${RELEASE_LABEL}!=$release" -o name)
  [ -z "$outdated" ] || fail 4 "These pods do not have release $release: $(echo $outdated)." "check that $image holds this release, then run sh $0 upgrade"
  for set in $sets; do
    set_strategy "$set" '{"type":"RollingUpdate","rollingUpdate":{"partition":0}}'
    k rollout status "statefulset/$set" --timeout "$timeout" >&2 ||
      fail 4 "Not all pods of $set are ready." "sh $0 status, then sh $0 upgrade"
    set_strategy "$set" '{"type":"RollingUpdate","rollingUpdate":{"partition":'"$count"'}}'
  done
}

# Fails if someone has installed another image in the meantime.
set_strategy() {
  k patch statefulset "$1" --type json -p '[
    {"op":"test","path":"/spec/template/spec/containers/0/image","value":"'"$image"'"},
    {"op":"replace","path":"/spec/updateStrategy","value":'"$2"'}]' >/dev/null </dev/null ||
    fail 4 "StatefulSet $1 could not be updated. No more replicas will be restarted." "sh $0 install, then sh $0 upgrade"
}

# pod_of SET NAME: prints the pod of a server or a replica. Worker r1-3 is pod 1 of the workers' set 3.
pod_of() {
  case $1/\${2#"$prefix"} in
    "$replicas"/*-*) echo "$workers-\${2##*-}-$(ordinal_of "\${2%-*}")" ;;
    *) echo "$1-$(ordinal_of "$2")" ;;
  esac
}

ordinal_of() { echo "$1" | sed -E 's/.*[^0-9]//; s/^0+([0-9])/\\1/'; }`

const REPLACE = `# Gives a replica or a server a new pod and an empty volume, under its old name.
replace() {
  [ $# -eq 1 ] || fail 2 "replace takes one name. Nothing was changed." "use one of: $replica_names $server_names"
  kinds=
  for name in $replica_names; do [ "$name" != "$1" ] || kinds=replica; done
  for name in $server_names; do [ "$name" != "$1" ] || kinds="$kinds server"; done
  case $kinds in
    replica) set=$replicas volume=data names=$replica_names ;;
    " server") set=$servers volume=$servers-js names=$server_names ;;
    "") fail 2 "No replica or server is named $1. Nothing was changed." "use one of: $replica_names $server_names" ;;
    *) fail 2 "$1 names both a replica and a server. Nothing was changed." "delete its claim and then its pod with kubectl" ;;
  esac
  # Kubernetes learns that a restarted pod is ready only at its next probe.
  for name in $names; do
    [ "$name" = "$1" ] || k wait pod "$(pod_of "$set" "$name")" --for condition=Ready --timeout 30s >/dev/null ||
      fail 3 "$name is not ready, so the volume of $1 may hold data that is needed. Nothing was changed." "sh $0 status"
  done
  [ "$names" != "$1" ] || fail 3 "$1 has no peer from which it could recover. Nothing was changed." "restore a backup"
  target=$(pod_of "$set" "$1")
  # The claim disappears only after its pod. The StatefulSet then creates both again.
  k delete pvc "$volume-$target" --wait=false --ignore-not-found
  k delete pod "$target" --timeout "$timeout" --ignore-not-found
  k wait pod "$target" --for create --timeout "$timeout" >/dev/null
  k wait pvc "$volume-$target" --for 'jsonpath={.status.phase}=Bound' --timeout "$timeout" >/dev/null
  grow_all
  k wait pod "$target" --for condition=Ready --timeout "$timeout"
}`

const ZONES = `apply() {
  check_zones "$replicas" $replica_zones
  check_zones "$servers" $server_zones
  lockstep apply "$@"
}

# check_zones SET NAME=ZONE...: "apply" places by the manifest's zones, but Kubernetes chooses the zone of each pod.
check_zones() {
  set=$1 found=
  shift
  for member; do
    node=$(k get pod "$(pod_of "$set" "\${member%=*}")" --ignore-not-found -o 'jsonpath={.spec.nodeName}')
    [ -n "$node" ] ||
      fail 3 "\${member%=*} has no node yet, so its zone is unknown. Nothing was changed." "wait for its pod, then run the same command again"
    zone=$(k get node "$node" -o 'jsonpath={.metadata.labels.topology\\.kubernetes\\.io/zone}')
    [ -z "$zone" ] || found="$found $member=$zone"
  done
  printf '%s\\n' $found | awk -F= '$3 in listed && listed[$3] != $2 { exit 1 } { listed[$3] = $2 }' ||
    fail 3 "Pods of different zones in the manifest share a zone in the cluster. Nothing was changed." \\
      "write these zones into the manifest, then render and install: $(echo $found | sed 's/=[0-9]*=/=/g')"
}`

const ARCHIVES = `# Runs "backup" or "restore" with a file on this machine. The pod holds a copy while the command runs.
with_archive() {
  verb=$1
  case " $* " in *" --help "* | *" -h "* | *" --from-replicas "*) lockstep "$@"; return ;; esac
  case \${2:--} in -*) fail 2 "The archive's path must come first. Nothing was changed." "sh $0 $verb FILE [options]" ;; esac
  file=$2
  shift 2
  [ "$verb" = backup ] || [ -f "$file" ] || fail 2 "$file is not a file. Nothing was changed." "give the path of an archive"
  [ "$verb" = restore ] || [ ! -e "$file" ] || fail 3 "$file exists already. Nothing was written." "choose a new name"
  find_operator
  folder=$(k exec "$pod" -- mktemp -d)
  copy=$folder/archive
  trap 'k exec "$pod" -- rm -rf "$folder"' EXIT
  if [ "$verb" = restore ]; then
    k exec -i "$pod" -- sh -c 'cat >"$0"' "$copy" <"$file"
    k exec "$pod" -- $cli restore "$copy" "$@"
    return
  fi
  (umask 077 && : >"$file.part")
  trap 'rm -f -- "$file.part"; k exec "$pod" -- rm -rf "$folder"' EXIT
  k exec "$pod" -- $cli backup "$copy" "$@"
  download
}

# Lists the archives of scheduled backups, or copies the one named $1 into the current folder.
archives() {
  [ -n "$backup_claim" ] || fail 2 "The manifest schedules no backups." "set backups in the manifest"
  file=\${1:-} copy=./\${1:-}
  [ ! -e "$file" ] || fail 3 "$file exists already. Nothing was written." "move that file"
  pod=$(k create -f "$(dirname "$0")/${ARCHIVE_READER_FILE}" -o name)
  trap '[ -z "$file" ] || rm -f -- "$file.part"; k delete "$pod" --now >/dev/null' EXIT
  trap 'exit 1' INT TERM
  k wait "$pod" --for condition=Ready --timeout "$timeout" >/dev/null
  [ -n "$file" ] || { k exec "$pod" -- ls | sed -n '/[.]backup$/p'; return; }
  (umask 077 && download)
}

# Copies $copy in $pod to $file on this machine.
download() {
  k exec "$pod" -- cat "$copy" >"$file.part"
  [ "$(k exec "$pod" -- sh -c 'cksum <"$0"' "$copy")" = "$(cksum <"$file.part")" ] ||
    fail 1 "The archive was damaged on its way to this machine. $file was not written." "run the same command again"
  mv -- "$file.part" "$file"
  say "Copied the archive to $file."
}`

const DISPATCH = `case \${1:---help} in
  --help | -h) cat <<END ;;
Usage: sh $0 COMMAND
  install [helm options]     Create or update the objects, and grow the volumes. Restarts no replica.
  upgrade [options]          Run the gate, then move the replicas to the installed image and settings.
  replace NAME               Give a replica or a server an empty volume.
  backup FILE, restore FILE  As lockstep backup and lockstep restore, with FILE on this machine.
  archives [NAME]            List the archives of scheduled backups, or copy one to this machine.
  apply, status, doctor      Run this lockstep command in the operator's pod.
END
  install | apply | upgrade | replace | archives) "$@" ;;
  backup | restore) with_archive "$@" ;;
  *) lockstep "$@" ;;
esac`
