// Installs missing external programs that tests use: validators for rendered deployment files, a browser, and
// two users of OpenAPI documents. Debian packages need root; Python packages go into .cache. Failures are reported
// on stderr, but the exit code is 0, and the tests that need the program are skipped. Runs on Node 20.
import { spawnSync } from "node:child_process"
import { join } from "node:path"
import { fileURLToPath } from "node:url"

const PACKAGES = {
  "systemd-analyze": "systemd",
  "docker-compose": "docker-compose",
  chromium: "chromium",
  wget: "wget",
}
/** The Python packages of each virtual environment. Each package has a program of its own name. */
const ENVIRONMENTS = {
  checkers: ["kubernetes-validate==1.37.0"],
  "http-checkers": ["schemathesis==4.32.5", "openapi-python-client==0.29.1"],
}

const missing = Object.entries(PACKAGES).filter(([program]) => !succeeds(program, "--version"))
const mayInstall = missing.length > 0 && process.getuid?.() === 0 && succeeds("apt-get", "update")
for (const [program, name] of missing)
  report(program, mayInstall && succeeds("apt-get", "install", "-y", "--no-install-recommends", name))

for (const [folder, packages] of Object.entries(ENVIRONMENTS)) {
  const venv = fileURLToPath(new URL(`../../.cache/${folder}`, import.meta.url))
  if (packages.every((pinned) => succeeds(join(venv, "bin", pinned.split("==")[0]), "--help"))) continue
  report(
    packages.join(" "),
    succeeds("python3", "-m", "venv", "--clear", venv) &&
      succeeds(join(venv, "bin/pip"), "install", ...packages),
  )
}

function succeeds(program, ...args) {
  const env = { ...process.env, DEBIAN_FRONTEND: "noninteractive" }
  return spawnSync(program, args, { env, stdio: "ignore", timeout: 180_000 }).status === 0
}

function report(program, isInstalled) {
  process.stderr.write(
    `${program}: ${isInstalled ? "installed" : "cannot be installed here; its tests are skipped"}\n`,
  )
}
