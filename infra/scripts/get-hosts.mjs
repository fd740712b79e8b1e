// Installs what the systemd hosts of `npm run test:hosts` need: some Debian packages, and a minimal Debian
// system in .cache/hosts/base. Needs root.
import { execFileSync, spawnSync } from "node:child_process"
import { existsSync, mkdirSync, renameSync, rmSync } from "node:fs"
import { dirname } from "node:path"
import { fileURLToPath } from "node:url"

const PACKAGES = {
  debootstrap: "debootstrap",
  "systemd-nspawn": "systemd-container",
  ip: "iproute2",
  ssh: "openssh-client",
}
const IN_THE_HOSTS = "systemd,systemd-sysv,dbus,libatomic1,libstdc++6,openssh-server"
const base = fileURLToPath(new URL("../../.cache/hosts/base", import.meta.url))

if (process.getuid?.() !== 0) {
  process.stderr.write("The hosts tests create network namespaces and containers. Run them as root.\n")
  process.exit(1)
}

const missing = Object.entries(PACKAGES).filter(
  ([program]) => spawnSync("sh", ["-c", `command -v ${program}`]).status !== 0,
)
if (missing.length > 0) {
  run("apt-get", "update")
  run("apt-get", "install", "-y", "--no-install-recommends", ...missing.map(([, name]) => name))
}

if (!existsSync(base)) {
  const draft = `${base}.new`
  rmSync(draft, { recursive: true, force: true })
  mkdirSync(dirname(base), { recursive: true })
  process.stderr.write(`Installing Debian into ${base}. This takes about a minute.\n`)
  run("debootstrap", "--variant=minbase", `--include=${IN_THE_HOSTS}`, "bookworm", draft)
  renameSync(draft, base)
}

function run(program, ...args) {
  const env = { ...process.env, DEBIAN_FRONTEND: "noninteractive" }
  execFileSync(program, args, { env, stdio: ["ignore", "ignore", "inherit"] })
}
