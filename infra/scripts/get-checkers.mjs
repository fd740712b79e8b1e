// Installs missing external programs that tests use: validators for rendered deployment files, and a browser.
// Debian packages need root; kubernetes-validate goes into .cache/checkers. Failures are reported on stderr,
// but the exit code is 0, and the tests that need the program are skipped. Runs on Node 20.
import { spawnSync } from "node:child_process"
import { join } from "node:path"
import { fileURLToPath } from "node:url"

const PACKAGES = {
  "systemd-analyze": "systemd",
  "docker-compose": "docker-compose",
  chromium: "chromium",
  wget: "wget",
}
const VALIDATOR = "kubernetes-validate==1.37.0"
const venv = fileURLToPath(new URL("../../.cache/checkers", import.meta.url))

const missing = Object.entries(PACKAGES).filter(([program]) => !succeeds(program, "--version"))
const mayInstall = missing.length > 0 && process.getuid?.() === 0 && succeeds("apt-get", "update")
for (const [program, name] of missing)
  report(program, mayInstall && succeeds("apt-get", "install", "-y", "--no-install-recommends", name))

if (!succeeds(join(venv, "bin/kubernetes-validate"), "--help"))
  report(
    VALIDATOR,
    succeeds("python3", "-m", "venv", "--clear", venv) &&
      succeeds(join(venv, "bin/pip"), "install", VALIDATOR),
  )

function succeeds(program, ...args) {
  const env = { ...process.env, DEBIAN_FRONTEND: "noninteractive" }
  return spawnSync(program, args, { env, stdio: "ignore", timeout: 180_000 }).status === 0
}

function report(program, isInstalled) {
  process.stderr.write(
    `${program}: ${isInstalled ? "installed" : "cannot be installed here; its tests are skipped"}\n`,
  )
}
