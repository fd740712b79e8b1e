// Builds an OpenTelemetry Collector from infra/otel/collector into .cache/collector, and prints its path.
// Tries $OTELCOL (no fallback if it is invalid), then the cache, then the Go toolchain. If the build is not
// possible, prints the reason on stderr and exits with 0, and the caller continues without a collector.
// `--cached` skips the build; only `npm run setup:collector` builds. Concurrent runs are safe, because the
// binary is renamed into place.
import { spawnSync } from "node:child_process"
import { createHash } from "node:crypto"
import { existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync } from "node:fs"
import { dirname, join } from "node:path"
import { fileURLToPath } from "node:url"

const LIMIT_S = 590
const root = join(dirname(fileURLToPath(import.meta.url)), "../..")
const source = join(root, "infra/otel/collector")
const dir = join(process.env.LOCKSTEP_CACHE_DIR || join(root, ".cache"), "collector")
/** The name includes a digest of the sources, so changing them forces a rebuild. */
const target = join(dir, `collector-${digestOf(["main.go", "go.mod", "go.sum"])}`)

main()

function main() {
  const own = process.env.OTELCOL
  if (own) {
    if (versionOf(own) !== undefined) return printPath(own)
    log(`OTELCOL is set to ${own}, which cannot be run or is not a collector`)
    process.exit(1)
  }
  if (versionOf(target) !== undefined) return printPath(target)
  const go = ["go", "/usr/local/go/bin/go"].find((command) => succeeds(command, ["version"]))
  if (go === undefined) return log("Go is not installed. Install it, or set OTELCOL to an existing collector")
  if (process.argv.includes("--cached")) return log("not built yet; run npm run setup:collector")
  log("building (10 s; the first build takes 2 to 5 minutes and downloads 500 MB of Go modules) …")
  const started = Date.now()
  const problem = build(go)
  if (problem !== undefined) return log(`build failed: ${problem}`)
  log(`${versionOf(target)} in ${((Date.now() - started) / 1000).toFixed(1)} s`)
  printPath(target)
}

/** Builds the collector. Returns an error message, or undefined on success. */
function build(go) {
  mkdirSync(dir, { recursive: true })
  const work = mkdtempSync(join(dir, "work-"))
  const binary = join(work, "collector")
  try {
    const result = spawnSync(go, ["build", "-trimpath", "-ldflags", "-s -w", "-o", binary, "."], {
      cwd: source,
      encoding: "utf8",
      timeout: LIMIT_S * 1000,
      env: { ...process.env, CGO_ENABLED: "0", GOFLAGS: "-mod=readonly -buildvcs=false", GOWORK: "off" },
    })
    if (result.error?.code === "ETIMEDOUT") return `timed out after ${LIMIT_S} s`
    if (result.error) return result.error.message
    if (result.status !== 0) return lastLines(result.stderr)
    if (versionOf(binary) === undefined) return "the built binary does not run"
    renameSync(binary, target)
  } finally {
    rmSync(work, { recursive: true, force: true })
  }
}

function lastLines(text) {
  const lines = text.split("\n").filter((line) => line !== "" && !line.startsWith("go: downloading"))
  return lines.slice(-3).join("; ")
}

function versionOf(file) {
  if (!existsSync(file)) return undefined
  const result = spawnSync(file, ["--version"], { encoding: "utf8", timeout: 10_000 })
  return /\bversion v?(\d+\.\d+\.\d+)/.exec(result.stdout ?? "")?.[1]
}

function succeeds(command, args) {
  return spawnSync(command, args, { stdio: "ignore", timeout: 10_000 }).status === 0
}

function digestOf(files) {
  const hash = createHash("sha256")
  for (const file of files) hash.update(readFileSync(join(source, file)))
  return hash.digest("hex").slice(0, 12)
}

function printPath(file) {
  process.stdout.write(`${file}\n`)
}

function log(line) {
  process.stderr.write(`collector: ${line}\n`)
}
