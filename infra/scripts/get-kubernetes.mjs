// Installs what the Kubernetes lab of `npm run test:hosts` needs: etcd, Kubernetes' control plane, kubectl and
// helm from conda-forge into .cache/kubernetes, and some Debian packages. Needs root.
import { execFileSync, spawnSync } from "node:child_process"
import { existsSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { fileURLToPath } from "node:url"

const DEBIAN_PACKAGES = { bwrap: "bubblewrap", ip: "iproute2", wget: "wget" }
const CONDA_PACKAGES = ["kubernetes-server=1.34", "kubernetes-client=1.34", "etcd", "kubernetes-helm"]
const prefix = fileURLToPath(new URL("../../.cache/kubernetes", import.meta.url))
/** Written last, so that an interrupted installation is repeated. */
const marker = join(prefix, "installed")

const missing = Object.entries(DEBIAN_PACKAGES).filter(([program]) => !isOnPath(program))
if (missing.length > 0) {
  run("apt-get", "update")
  run("apt-get", "install", "-y", "--no-install-recommends", ...missing.map(([, name]) => name))
}

if (!existsSync(marker)) {
  if (!isOnPath("micromamba")) {
    process.stderr.write(
      "The Kubernetes tests install their programs with micromamba, which is not on the PATH. It is a single " +
        'file: follow "Micromamba Installation" in the Mamba manual, or take bin/micromamba from ' +
        "conda-forge's package micromamba. Then run this command again.\n",
    )
    process.exit(1)
  }
  rmSync(prefix, { recursive: true, force: true })
  process.stderr.write(`Installing Kubernetes into ${prefix}.\n`)
  run(
    "micromamba",
    "create",
    "-y",
    "-p",
    prefix,
    "--override-channels",
    "-c",
    "conda-forge",
    ...CONDA_PACKAGES,
  )
  writeFileSync(marker, "")
}

function isOnPath(program) {
  return spawnSync("sh", ["-c", `command -v ${program}`]).status === 0
}

function run(program, ...args) {
  const env = { ...process.env, DEBIAN_FRONTEND: "noninteractive" }
  execFileSync(program, args, { env, stdio: ["ignore", "ignore", "inherit"] })
}
