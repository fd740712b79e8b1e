// Installs missing external programs that tests use: validators for rendered deployment files and for the hosted
// workflow, a browser, proxies, and users of OpenAPI documents. Debian packages need root; the others go into .cache.
// A program that cannot be installed is reported on stderr. In CI (CI=true) the exit code is then 1. Elsewhere it is
// 0, and the tests that need the program are skipped.
import { spawnSync } from "node:child_process"
import { mkdirSync, rmSync, symlinkSync } from "node:fs"
import { dirname, join } from "node:path"
import { fileURLToPath } from "node:url"

const IS_CI = process.env.CI === "true"
const CACHE = fileURLToPath(new URL("../../.cache", import.meta.url))
const PACKAGES = {
  "systemd-analyze": "systemd",
  "docker-compose": "docker-compose",
  chromium: "chromium",
  wget: "wget",
  prlimit: "util-linux",
  strace: "strace",
  gpg: "gnupg",
  "/usr/sbin/nginx": "nginx",
  "/usr/sbin/haproxy": "haproxy",
}
/** The Python packages of each virtual environment. Each package has a program of its own name. */
const ENVIRONMENTS = {
  checkers: ["kubernetes-validate==1.37.0"],
  "http-checkers": ["schemathesis==4.32.5", "openapi-python-client==0.29.1"],
}
/** They are not among the project's dependencies, because the generator needs an older TypeScript. */
const NPM_PACKAGES = ["openapi-typescript@7.13.0", "openapi-fetch@0.17.0", "typescript@5.9.3"]
const ACTIONLINT_VERSION = "1.7.12"

/** The output of the last command that failed. */
let lastFailure = ""

installDebianPackages()
installPythonPackages()
installNpmPackages()
installActionlint()

function installDebianPackages() {
  const missing = Object.entries(PACKAGES).filter(
    ([program]) => !succeeds(program, "--version") && !succeeds(program, "-v"),
  )
  if (missing.length === 0) return
  const names = missing.map(([, name]) => name)
  report(
    names.join(" "),
    succeeds("apt-get", "update") &&
      succeeds("apt-get", "install", "-y", "--no-install-recommends", ...names),
  )
  // Debian starts a server that it installs. The tests start their own.
  for (const name of ["nginx", "haproxy"])
    if (names.includes(name)) succeeds("systemctl", "disable", "--now", name)
}

function installPythonPackages() {
  for (const [folder, packages] of Object.entries(ENVIRONMENTS)) {
    const venv = join(CACHE, folder)
    if (packages.every((pinned) => succeeds(join(venv, "bin", pinned.split("==")[0]), "--help"))) continue
    report(
      packages.join(" "),
      succeeds("python3", "-m", "venv", "--clear", venv) &&
        succeeds(join(venv, "bin/pip"), "install", "--no-compile", ...packages),
    )
  }
}

function installNpmPackages() {
  const prefix = join(CACHE, "openapi-typescript")
  if (succeeds(join(prefix, "node_modules/.bin/openapi-typescript"), "--version")) return
  mkdirSync(prefix, { recursive: true })
  const flags = ["--prefix", prefix, "--ignore-scripts", "--no-audit", "--no-fund"]
  report(NPM_PACKAGES.join(" "), succeeds("npm", "install", ...flags, ...NPM_PACKAGES))
}

/** Takes conda-forge's build if micromamba is present. Building it with Go is much slower. */
function installActionlint() {
  const link = join(CACHE, "checkers/bin/actionlint")
  if (succeeds(link, "--version")) return
  const prefix = join(CACHE, "actionlint")
  const channel = ["--override-channels", "-c", "conda-forge"]
  const module = `github.com/rhysd/actionlint/cmd/actionlint@v${ACTIONLINT_VERSION}`
  rmSync(prefix, { recursive: true, force: true })
  const isInstalled =
    succeeds("micromamba", "create", "-y", "-p", prefix, ...channel, `actionlint=${ACTIONLINT_VERSION}`) ||
    succeeds("env", `GOBIN=${join(prefix, "bin")}`, "go", "install", module)
  report("actionlint", isInstalled)
  if (!isInstalled) return
  mkdirSync(dirname(link), { recursive: true })
  rmSync(link, { force: true })
  symlinkSync(join(prefix, "bin/actionlint"), link)
}

function succeeds(program, ...args) {
  const env = { ...process.env, DEBIAN_FRONTEND: "noninteractive" }
  const options = { env, stdio: ["ignore", "ignore", "pipe"], encoding: "utf8", timeout: 600_000 }
  const { status, stderr, error } = spawnSync(program, args, options)
  if (status !== 0)
    lastFailure = `${[program, ...args].join(" ")}\n${error?.message ?? String(stderr).slice(-2000)}`
  return status === 0
}

function report(programs, isInstalled) {
  if (isInstalled) return void process.stderr.write(`${programs}: installed\n`)
  const consequence = IS_CI ? "CI fails without it" : "its tests are skipped"
  process.stderr.write(`${programs}: cannot be installed here; ${consequence}\n${lastFailure}\n`)
  if (IS_CI) process.exitCode = 1
}
