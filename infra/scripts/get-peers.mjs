// Usage: node infra/scripts/get-peers.mjs [restate-server] [etcd] [redis-server] [postgres]
//
// Installs the systems that `npm run bench -- peers` compares against into .cache/peers/bin, without root and
// without changing the machine. A working program in the cache or on PATH is reused. Downloads go through the
// machine's own package clients, which verify them: npm (also checked against the hashes below), Go modules
// and apt. If one peer fails, the others are still installed, and the benchmark skips it. Writes to stderr
// only.
import { spawnSync } from "node:child_process"
import {
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs"
import { delimiter, dirname, join, relative } from "node:path"
import { fileURLToPath } from "node:url"
import which from "which"

const root = join(dirname(fileURLToPath(import.meta.url)), "../..")
const dir = join(process.env.LOCKSTEP_CACHE_DIR || join(root, ".cache"), "peers")
const bin = join(dir, "bin")

const RESTATE = "1.7.12"
const RESTATE_SDK = "1.17.2"
const ETCD = "3.7.3"
/** Expected npm integrity hashes, by platform. */
const RESTATE_INTEGRITY = {
  "linux-x64":
    "sha512-URotJ1AIqaSCDkRMl4OrQfTLH+NYuOZb3ZsP7wxxiuAB6pncgPhTUYSvegTF5PTrAShnNyHNpju9kjf2O3QxoA==",
  "linux-arm64":
    "sha512-aV7YxWvPhp88MjQtObGDhDCTwCBa68wwZOAMmJqDreO0auHYuSfOqabEx4I90coZsx3zShNusppbTPKprOa+dw==",
  "darwin-arm64":
    "sha512-pHrZMaaeBJxXTgI19WG/aJvxuUDQ2nhSDEEJVseTZQiTEdJ7hboPlhvYacgXIE2iMnLMmWkN5XIlXqosHK8Byg==",
}
const SDK_INTEGRITY = {
  "restate-sdk":
    "sha512-h1mZqFrkvzWNvTYVPA4WnlqwEzL0eg03//8RV0EGrovjePEDm43ec/PbiN1S7HOP6+6eAhEN7yiLFwUJG9A/yg==",
  "restate-sdk-core":
    "sha512-nq3QexkGkKpNjMHfqs7xhqOwtfO+EYXlp5Oe3L/ig1USocmyrif8EdYk2S9UUp+ybDLdwHb1MGlcXe98i/KM4w==",
}

const PEERS = {
  // The SDK is needed too, so a binary on PATH is not enough.
  "restate-server": {
    about: "npm, 70 MB",
    get: getRestate,
    want: RESTATE,
    onPath: false,
    versions: /^restate-server (\S+)/,
  },
  etcd: {
    about: "built from Go modules: one to five minutes",
    get: getEtcd,
    want: ETCD,
    versions: /etcd Version: (\S+)/,
  },
  "redis-server": {
    about: "Debian package",
    get: () => getDebian("redis-server", ["redis-server"]),
    versions: /v=(\S+)/,
  },
  postgres: {
    about: "Debian package",
    get: () => getDebian("postgresql", ["postgres", "initdb"]),
    versions: /\(PostgreSQL\) (\S+)/,
  },
}

main(process.argv.slice(2))

function main(names) {
  const unknown = names.find((name) => !(name in PEERS))
  if (unknown) fail(`unknown peer ${unknown}; choose from ${Object.keys(PEERS).join(", ")}`)
  mkdirSync(bin, { recursive: true })
  let missing = 0
  for (const [name, peer] of Object.entries(PEERS)) {
    if (names.length > 0 && !names.includes(name)) continue
    const have = findProgram(name, peer)
    if (have) {
      log(`${name} ${have.version}: ${have.file}`)
      continue
    }
    log(`getting ${name} (${peer.about}) …`)
    try {
      peer.get()
      const got = findProgram(name, peer)
      if (!got) throw new Error("it was installed, but does not run")
      log(`${name} ${got.version}: ${got.file}`)
    } catch (error) {
      missing++
      log(`could not install ${name}: ${error.message}`)
    }
  }
  if (missing > 0)
    fail(`${missing} could not be installed. Put them on PATH, or the benchmark will skip them.`)
}

/**
 * Installs the platform's binary package and the SDK. Avoids the wrapper package, which has an install
 * script.
 */
function getRestate() {
  const platform = `${process.platform}-${process.arch}`
  const integrity = RESTATE_INTEGRITY[platform]
  if (!integrity) throw new Error(`there is no binary for ${platform}`)
  writeFileSync(join(dir, "package.json"), `${JSON.stringify({ private: true })}\n`)
  const server = `restate-server-${platform}`
  const packages = [`@restatedev/${server}@${RESTATE}`, `@restatedev/restate-sdk@${RESTATE_SDK}`]
  run("npm", ["install", "--save-exact", "--ignore-scripts", "--no-audit", "--no-fund", ...packages], 300, {
    cwd: dir,
  })
  const lock = JSON.parse(readFileSync(join(dir, "node_modules/.package-lock.json"), "utf8"))
  for (const [name, want] of Object.entries({ [server]: integrity, ...SDK_INTEGRITY }))
    if (lock.packages[`node_modules/@restatedev/${name}`]?.integrity !== want) {
      rmSync(join(dir, "node_modules"), { recursive: true, force: true })
      throw new Error(`the integrity hash of @restatedev/${name} does not match the pinned one`)
    }
  link("restate-server", `../node_modules/@restatedev/${server}/bin/restate-server`)
}

/**
 * Builds etcd in a temporary module, because `go install` refuses modules with replace directives. Go
 * verifies the checksums.
 */
function getEtcd() {
  const env = { ...process.env, CGO_ENABLED: "0", PATH: `${process.env.PATH}${delimiter}/usr/local/go/bin` }
  inTemporaryFolder((work) => {
    const go = (args, limitS) => run("go", args, limitS, { cwd: work, env })
    go(["mod", "init", "peers"], 30)
    go(["get", `go.etcd.io/etcd/server/v3@v${ETCD}`], 300)
    go(["build", "-trimpath", "-o", join(work, "etcd"), "go.etcd.io/etcd/server/v3"], 900)
    renameSync(join(work, "etcd"), join(bin, "etcd"))
  })
}

/** Unpacks a Debian package and its missing dependencies into the cache. apt verifies the signatures. */
function getDebian(name, programs) {
  const plan = run("apt-get", ["install", "-s", "--no-install-recommends", name], 30)
  const packages = [...plan.matchAll(/^Inst (\S+)/gm)].map(([, each]) => each)
  const target = join(dir, name)
  inTemporaryFolder((work) => {
    run("apt-get", ["download", "-q", "-o", 'APT::Sandbox::User=""', ...packages], 180, { cwd: work })
    rmSync(target, { recursive: true, force: true })
    for (const file of readdirSync(work)) run("dpkg-deb", ["-x", join(work, file), target], 60)
  })
  const libraries = join(target, "usr/lib")
  const multiarch = existsSync(libraries) && readdirSync(libraries).find((each) => each.includes("-linux-"))
  for (const program of programs) {
    const [file] = run("find", [target, "-path", `*/bin/${program}`], 10).split("\n")
    if (!file)
      throw new Error(
        `${program} was not found in the downloaded packages (${packages.join(", ") || "none"})`,
      )
    // Paths are relative to the wrapper script, so that the cache can be moved.
    const inCache = (path) => `"$peers/${relative(dir, path)}"`
    const start = `LD_LIBRARY_PATH=${inCache(join(libraries, multiarch || ""))} exec ${inCache(file)} "$@"`
    writeFileSync(join(bin, program), `#!/bin/sh\npeers="$(cd "$(dirname "$0")/.." && pwd)"\n${start}\n`)
    chmodSync(join(bin, program), 0o755)
  }
}

/** Finds a working program. Any version on PATH is accepted; a cached one must have the pinned version. */
function findProgram(name, { versions, want, onPath = true }) {
  const path = [bin, ...(onPath ? [process.env.PATH, "/usr/sbin"] : [])].filter(Boolean).join(delimiter)
  for (const file of which.sync(name, { path, all: true, nothrow: true }) ?? []) {
    const { stdout } = spawnSync(file, ["--version"], { encoding: "utf8", timeout: 10_000 })
    const version = versions.exec(stdout ?? "")?.[1]
    if (version && (file !== join(bin, name) || !want || version === want)) return { file, version }
  }
  return undefined
}

function link(name, to) {
  rmSync(join(bin, name), { force: true })
  symlinkSync(to, join(bin, name))
}

function inTemporaryFolder(use) {
  const work = mkdtempSync(join(dir, "work-"))
  try {
    use(work)
  } finally {
    rmSync(work, { recursive: true, force: true })
  }
}

function run(command, args, limitS, options = {}) {
  const result = spawnSync(command, args, { encoding: "utf8", timeout: limitS * 1000, ...options })
  if (result.error) throw new Error(`${command}: ${result.error.message}`)
  if (result.status !== 0)
    throw new Error(`${command} ${args[0]}: ${(result.stderr || result.stdout).trim()}`)
  return result.stdout
}

function log(line) {
  process.stderr.write(`peers: ${line}\n`)
}

function fail(text) {
  log(text)
  process.exit(1)
}
