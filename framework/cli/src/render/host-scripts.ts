import { SERVER_VERSION_MIN } from "@lockstep/nats"
import { quoteForShell } from "@lockstep/operator/text"
import type { Release } from "../bundle/release.ts"
import { isSecretFile } from "../keys/login.ts"
import { GENERATED_NOTICE } from "./files.ts"
import { GATEWAY_USER, type Unit, USERS } from "./units.ts"

/** Everything that one host gets. */
export interface HostPlan {
  readonly group: string
  readonly host: string
  /** The folder on the host that holds the units' folders and `releases`. */
  readonly out: string
  readonly release: Release
  readonly units: ReadonlyArray<Unit>
}

/** Returns the POSIX shell script that installs a host's archive. */
export function installScript(plan: HostPlan): string {
  const { release, units } = plan
  const hasServer = units.some(({ user }) => user === USERS.server)
  const files = units.flatMap(({ folder, user, files: own }) =>
    own.map(({ path }) => [`${folder}/${path}`, user, isSecretFile(path) ? "secret" : "public"]),
  )
  return `${preamble(plan, "Installs this archive. Run it as root. It restarts no server or replica, and may be repeated.")}
release=${release.id}
platform=${quoteForShell(release.platform ?? "")}
node_version=${process.versions.node}
server_version_min=${hasServer ? SERVER_VERSION_MIN : "''"}
programs=${quoteForShell(programsOf(units).join(" "))}

# Calls $1 with each unit's name, user, folder and data folder.
${iterator(
  "each_unit",
  units.map(({ name, user, folder, data = "" }) => [name, user, folder, data]),
)}

# Calls $1 with each file's path, its reader, and whether it is secret.
${iterator("each_file", files)}
${INSTALL}${units.some(({ user }) => user === GATEWAY_USER) ? MAIN_WITH_GATEWAY : MAIN}`
}

/** The programs of the two scripts, and of the check of a data disk. */
const SCRIPT_PROGRAMS =
  "/bin/sh basename cat chmod chown cp dirname grep head install ls mkdir mountpoint mv readlink realpath rm sed setpriv sort stat sync systemctl systemd-sysusers tail touch xargs"

/** Returns the programs that the units and the scripts call, except the two whose versions are checked. */
function programsOf(units: ReadonlyArray<Unit>): ReadonlyArray<string> {
  const called = units
    .flatMap(({ files: [own] }) => [...(own?.text ?? "").matchAll(/^Exec\w+=\+?(\S+) (\S+)/gm)])
    .flatMap((match) => match.slice(1)) // `env`, and the program that it finds
  return [...new Set([...called, ...SCRIPT_PROGRAMS.split(" ")])].filter(
    (name) => name !== "node" && name !== "nats-server",
  )
}

/** Returns the POSIX shell script that switches one of a host's replicas to an installed release. */
export function activateScript(plan: HostPlan): string {
  return `${preamble(plan, "Restarts one replica with an installed release. `lockstep upgrade --restart` calls this.")}${ACTIVATE}`
}

function preamble({ group, host, out, units }: HostPlan, purpose: string): string {
  return `#!/bin/sh
${GENERATED_NOTICE}
# ${purpose}
set -eu
group=${quoteForShell(group)}
host=${quoteForShell(host)}
out=${quoteForShell(out)}
names=${quoteForShell(units.map(({ name }) => name).join(" "))}
${COMMON}`
}

function iterator(name: string, rows: ReadonlyArray<ReadonlyArray<string>>): string {
  return `${name}() {\n${rows.map((row) => `  "$1" ${row.map(quoteForShell).join(" ")}\n`).join("")}}`
}

const COMMON = String.raw`
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin # as systemd sets it for the units
umask 022
units=/etc/systemd/system
draft=new # the suffix of a file that is being written

say() { printf '%s\n' "$1"; }

# fail CODE PROBLEM REMEDY
fail() {
  printf '%s: %s\nNext: %s\n' "$host" "$2" "$3" >&2
  exit "$1"
}

refuse() { fail 3 "$1 No unit was changed." "$2"; }

unit_of() { say "lockstep-$group-$1.service"; }

is_listed() {
  case " $names " in *" $1 "*) return 0 ;; *) return 1 ;; esac
}

# Prints the id of the release that a unit file names, if it names one.
release_of() { [ ! -f "$1" ] || sed -n 's/^# Release: //p' "$1"; }

# put SOURCE TARGET OWNER MODE: replaces a file atomically, so that a running process never reads a part of it.
put() {
  rm -f "$2.$draft"
  (umask 077 && cat "$1" >"$2.$draft")
  chown "$3" "$2.$draft"
  chmod "$4" "$2.$draft"
  sync "$2.$draft"
  mv -f "$2.$draft" "$2"
}

# write_unit SOURCE NAME RELEASE: installs a unit file, changed to run RELEASE.
write_unit() {
  rendered=$(release_of "$1")
  if [ -n "$rendered" ]; then sed "s/$rendered/$3/g" "$1"; else cat "$1"; fi |
    put - "$units/$(unit_of "$2")" root 644
}

[ "$(id -u)" = 0 ] || refuse "This command needs root." "run it as root, or with sudo"
`

const INSTALL = String.raw`
timer=lockstep-$group-backup.timer

main() {
  other_node=no other_host=no
  for option; do
    case $option in
    --other-node) other_node=yes ;;
    --other-host) other_host=yes ;;
    *) fail 2 "Unknown option $option." "sh $0 [--other-node] [--other-host]" ;;
    esac
  done
  [ -d /run/systemd/system ] || refuse "systemd is not running." "use a host with systemd"
  check_programs
  cd "$(dirname "$0")"
  check_node
  check_server
  check_host
  check_drained
  each_unit check_stopped
  systemd-sysusers "$PWD/users.conf"
  each_unit check_access

  install_release
  each_file install_file
  each_unit install_unit
  put activate "/usr/local/bin/lockstep-$group-activate" root 755
  remove_other_units
  systemctl daemon-reload
  remove_other_secrets
  each_unit start_unit
  prune_releases
}

check_programs() {
  missing=
  for program in $programs; do
    [ -x "$(command -v "$program")" ] || missing="$missing $program"
  done
  [ -z "$missing" ] || refuse "These programs were not found in $PATH:$missing." "install them, then run sh $0 again"
}

is_older() { [ "$(printf '%s\n' "$1" "$2" | sort -t. -k1,1n -k2,2n -k3,3n | head -n 1)" != "$2" ]; }

check_node() {
  found=$(node -p process.versions.node 2>/dev/null) ||
    refuse "No Node was found in $PATH, where systemd looks for it." "install Node $node_version"
  ! is_older "$found" 26.0.0 || refuse "Node $found is too old." "install Node $node_version"
  [ "$found" = "$node_version" ] || [ $other_node = yes ] ||
    refuse "This host has Node $found, but the release was built and checked with Node $node_version." \
      "install Node $node_version, or render with Node $found. All hosts need the same version. To install anyway, add --other-node"
  found=$(node -p 'process.platform + "-" + process.arch')
  [ -z "$platform" ] || [ "$found" = "$platform" ] ||
    refuse "The release has native addons for $platform, but this host is $found." "render on a $found machine"
}

check_server() {
  [ -n "$server_version_min" ] || return 0
  found=$(nats-server --version 2>/dev/null | sed -n 's/^nats-server: v\([0-9.]*\).*/\1/p')
  [ -n "$found" ] ||
    refuse "No nats-server was found in $PATH, where systemd looks for it." "install nats-server $server_version_min or newer"
  ! is_older "$found" "$server_version_min" ||
    refuse "nats-server $found is too old." "install nats-server $server_version_min or newer"
}

# Prints the names of this project's installed units.
installed_names() {
  for file in "$units/lockstep-$group-"*.service; do
    [ ! -f "$file" ] || sed -n "s/^Description=Lockstep group $group, //p" "$file"
  done
}

check_host() {
  for name in $(installed_names); do
    [ "$name" = truncation ] || [ "$name" = backup ] || [ $other_host = yes ] || grep -qF "/$host/" "$units/$(unit_of "$name")" ||
      refuse "This is the archive of $host, but $(unit_of "$name") here was rendered for another host." \
        "install this host's own archive. If the manifest has renamed this host, add --other-host"
  done
  for file in "$out/$host"/*.service "$out/_operator"/*.service; do
    [ ! -f "$file" ] || grep -q "^Description=Lockstep group $group, " "$file" ||
      refuse "$file belongs to another project." "render this project with another --root"
  done
}

# A replica of a placed group has one file *.listed.* for each partition that it hosts.
check_drained() {
  for name in $(installed_names); do
    unit=$(unit_of "$name")
    ! is_listed "$name" && systemctl --quiet is-active "$unit" || continue
    data=$(sed -n 's/^Environment="\?LOCKSTEP_DATA_DIR=//p' "$units/$unit" | sed 's/"$//; s/\\\(.\)/\1/g; s/%%/%/g')
    [ -z "$data" ] || [ -z "$(find "$data/" -name '*.listed.*' 2>/dev/null)" ] ||
      refuse "$name still hosts partitions, but the manifest no longer puts it here." \
        "run lockstep apply, which moves them away, then install again. To remove it anyway, stop $unit first"
  done
}

# Prints the release that an installed unit keeps. It keeps none of a version of Lockstep that is too old.
kept_release_of() {
  kept=$(release_of "$units/$(unit_of "$1")")
  found=$(sed -n 's/.*"version": *"\([0-9.]*\).*/\1/p' "$out/releases/$kept/node_modules/lockstep/package.json" 2>/dev/null || true)
  is_older "$found" 0.3.0 || say "$kept"
}

check_stopped() {
  [ "$2" = ${USERS.replica} ] && [ -z "$(kept_release_of "$1")" ] && systemctl --quiet is-active "$(unit_of "$1")" || return 0
  refuse "$1 runs no release, or one with a version of Lockstep that is too old (0.2.0 or earlier)." \
    "stop the truncation service and the replicas on all hosts, then run sh $0 again (docs/operating/upgrading-lockstep.md)"
}

as_user() {
  who=$1
  shift
  (cd / && setpriv --reuid "$who" --regid "$(id -g "$who")" --init-groups env "$@")
}

check_access() {
  if [ "$2" = ${USERS.server} ]; then program=nats-server; else program=node; fi
  as_user "$2" $program --version >/dev/null 2>&1 ||
    refuse "The user $2 cannot run $(command -v $program)." "install $program where every user can run it"
  check_folder "$2" "$out/$3" "render with --root /opt/$group"
  check_folder "$2" "$out/releases" "render with --root /opt/$group"
  if [ "$1" = backup ]; then
    check_folder "$2" "$(dirname "$4")" "change the manifest's backups.to"
    [ ! -e "$4" ] || as_user "$2" test -d "$4" -a -w "$4" ||
      refuse "The user $2 cannot write backups into $4." "give that folder to $2, or name a new folder in backups.to"
  elif [ -n "$4" ]; then
    check_folder "$2" "$(dirname "$4")" "change the manifest's data"
  fi
}

# check_folder USER PATH REMEDY: checks the part of PATH that exists.
check_folder() {
  folder=$2
  while [ ! -d "$folder" ]; do folder=$(dirname "$folder"); done
  as_user "$1" test -x "$folder" && return
  until as_user "$1" test -x "$(dirname "$folder")"; do folder=$(dirname "$folder"); done
  refuse "The user $1 cannot reach $2, because $folder has mode $(stat -c %a "$folder")." \
    "$3, or let other users enter $folder (chmod o+x)"
}

install_release() {
  target=$out/releases/$release
  if [ ! -d "$target" ]; then
    mkdir -p "$out/releases"
    rm -rf "$target.new"
    cp -R "releases/$release" "$target.new"
    chmod -R u=rwX,go=rX "$target.new"
    sync -f "$target.new"
    mv "$target.new" "$target"
  fi
  touch "$target" # pruning keeps the releases that were installed last
}

install_file() {
  mkdir -p "$(dirname "$out/$1")"
  case $1 in "$host"/*.secret)
    [ ! -f "$out/$1" ] || [ "$(cat "$1")" = "$(cat "$out/$1")" ] ||
      say "$(basename "$1" .secret) has a new value, which applies at each replica's next restart." ;;
  esac
  if [ "$3" = secret ]; then put "$1" "$out/$1" "$2" 600; else put "$1" "$out/$1" root 644; fi
}

# A unit that runs a release keeps that release. Only the activate command changes it.
install_unit() {
  unit=$(unit_of "$1")
  running=$(kept_release_of "$1")
  before=$(cat "$units/$unit" 2>/dev/null || true)
  [ -n "$running" ] || running=$release
  write_unit "$3/$unit" "$1" "$running"
  [ "$running" = "$release" ] || say "$1 keeps $running. Release $release is staged."
  [ -z "$before" ] || [ "$2" = ${USERS.operator} ] || [ "$before" = "$(cat "$units/$unit")" ] ||
    say "$1 has new settings, which apply at its next restart."
  [ "$1" != backup ] || put "$3/$timer" "$units/$timer" root 644
  [ -z "$4" ] || require_disk "$units/$unit.d" "$4"
  wanted=$units/multi-user.target.wants/$unit
  [ "$(readlink "$wanted")" = "$units/$unit" ] || rm -f "$wanted"
}

# require_disk FOLDER DATA: makes a unit wait for the disk that holds DATA now, even if fstab does not list it.
require_disk() {
  ! grep -qsxF "# Data: $2" "$1/disk.conf" || return 0
  rm -f "$1/disk.conf"
  disk=$(realpath -m "$2")
  until [ "$disk" = / ] || mountpoint -q "$disk"; do disk=$(dirname "$disk"); done
  [ "$disk" != / ] || return 0
  mkdir -p "$1"
  # The exit code 255 makes systemd try again.
  put - "$1/disk.conf" root 644 <<END
# Data: $2
[Service]
Environment="DATA_DISK=$(say "$disk" | sed 's/["\\]/\\&/g; s/%/%%/g')"
ExecCondition=+/bin/sh -c 'mountpoint -q "\$\$DATA_DISK" || { echo "\$\$DATA_DISK is not mounted"; exit 255; }'
END
}

remove_other_units() {
  for name in $(installed_names); do
    ! is_listed "$name" || continue
    unit=$(unit_of "$name")
    [ "$name" != backup ] || remove_timer
    systemctl stop "$unit"
    systemctl --quiet disable "$unit"
    rm -f "$units/$unit" "$units/$unit.d/disk.conf" "$out/$host/$unit" "$out/$host/$name".*
    [ "$name" != truncation ] || rm -f "$out/_operator/$unit" "$out/_operator/operator".*
    say "$name was removed, because the manifest no longer puts it here. Its data was kept."
  done
}

remove_timer() {
  [ ! -f "$units/$timer" ] || systemctl --quiet disable --now "$timer"
  rm -f "$units/$timer" "$out/_operator/lockstep-$group-backup".* "$out/_operator/backup.yaml"
}

remove_other_secrets() {
  for folder in "$host" _operator; do
    for file in "$out/$folder"/*.secret; do
      [ -f "$folder/$(basename "$file")" ] || rm -f "$file"
    done
  done
}

start_unit() {
  unit=$(unit_of "$1")
  if [ "$1" = backup ]; then
    systemctl --quiet enable --now "$timer"
    say "backup is scheduled, into $4."
    return 0
  fi
  systemctl --quiet enable "$unit"
  if ! systemctl --quiet is-active "$unit"; then
    action=start
  elif [ "$2" = ${USERS.server} ]; then
    action=reload
  elif [ "$1" = truncation ]; then
    action=restart
  else
    return 0 # a replica reads its key again when it reconnects
  fi
  systemctl $action "$unit" ||
    fail 4 "$unit could not $action." "read journalctl -u $unit, fix the cause, and run sh $0 again"
  say "$1 was $action""ed."
}

# Keeps the five releases that were installed last, and every release that a unit names.
prune_releases() {
  for old in $(ls -t "$out/releases" | grep -xE '[0-9a-f]{16}' | tail -n +6); do
    ! grep -qsxF "# Release: $old" "$units"/lockstep-*.service || continue
    mv "$out/releases/$old" "$out/releases/$old.old"
    rm -rf "$out/releases/$old.old"
  done
}

`

const MAIN = `main "$@"\n`

const MAIN_WITH_GATEWAY = String.raw`gateway=$(unit_of gateway)
gateway_state=$(systemctl is-active "$gateway" 2>/dev/null || true)
main "$@"

# The gateway keeps no key of a caller that it no longer serves, and learns of changed tokens by a restart.
for file in "$out/$host"/gateway.*; do
  [ -f "$host/$(basename "$file")" ] || rm -f "$file"
done
if [ "$gateway_state" != inactive ]; then
  systemctl restart "$gateway" ||
    fail 4 "$gateway could not restart." "read journalctl -u $gateway, fix the cause, and run sh $0 again"
  say "gateway was restarted."
fi
`

const ACTIVATE = String.raw`
draft=new$$ # the workers of a host may be activated at the same time
is_check=no
if [ $# = 3 ] && [ "$1" = --check ]; then is_check=yes && shift; fi
[ $# = 2 ] || fail 2 "Expected a replica and a release." "$0 [--check] REPLICA RELEASE"
name=replica-$1 release=$2 source=$out/$host/$(unit_of "replica-$1")
if [ "$1" = truncation ] && ! is_listed "$name"; then name=truncation source=$out/_operator/$(unit_of truncation); fi
is_listed "$name" && [ -f "$source" ] || refuse "This host has no $name. It has: $names." "install the archive that has it"

if ! say "$release" | grep -qxE '[0-9a-f]{16}' || [ ! -d "$out/releases/$release" ]; then
  refuse "Release $release is not installed. Installed: $(ls -t "$out/releases" | xargs)." \
    "run lockstep render systemd, copy this host's archive here, and install it"
fi
[ $is_check = no ] || exit 0

restarted=$(unit_of "$name")
write_unit "$source" "$name" "$release"
if [ "$name" != truncation ] && is_listed truncation; then
  write_unit "$out/_operator/$(unit_of truncation)" truncation "$release"
  restarted="$restarted $(unit_of truncation)"
fi
sync "$units"
systemctl daemon-reload
systemctl restart $restarted
say "$name on $host runs $release."
`
