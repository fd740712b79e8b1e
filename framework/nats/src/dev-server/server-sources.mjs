import { createHash } from "node:crypto"
import { existsSync } from "node:fs"
import { copyFile, mkdir, readdir, writeFile } from "node:fs/promises"
import { delimiter, join } from "node:path"
import { promisify } from "node:util"
import { gunzip } from "node:zlib"
import which from "which"
import { describeMissingTool, describeError, runCommand, logProgress } from "./command.mjs"
import { findBinaryProblem, serverFileName } from "./server-version.mjs"
import { isSupportedServerVersion, SERVER_VERSION_MIN } from "../connection/supported-version.mjs"
import { readZipEntry } from "./zip.mjs"

const RELEASES = "https://github.com/nats-io/nats-server/releases/download"
const RELEASE_S_MAX = 120
const RELEASE_BYTES_MAX = 100_000_000

/**
 * One method of obtaining a nats-server binary.
 *
 * @typedef {object} ServerSource
 * @property {string} name
 * @property {string} [about] Expected duration. Sources without it are tried silently.
 * @property {() => string | undefined} [hindrance] Returns a reason to skip it.
 * @property {(work: string) => Promise<string>} get Puts a binary in `work`.
 */

/** @type {ReadonlyArray<ServerSource>} */
export const SERVER_SOURCES = [
  { name: "PATH", get: fromPath },
  {
    name: "Debian package",
    about: "3 to 10 s, at most 2 minutes",
    hindrance: debianSkipReason,
    get: fromDebian,
  },
  {
    name: "official release",
    about: "7 MB, at most 2 minutes",
    hindrance: releaseSkipReason,
    get: fromRelease,
  },
  {
    name: "go install",
    about: "1 to 2 minutes, at most 10",
    hindrance: () => describeMissingTool("go"),
    get: fromGo,
  },
]

/** @type {ServerSource["get"]} */
async function fromPath(work) {
  const folders = (process.env["PATH"] ?? "").split(delimiter).filter(Boolean)
  // Debian installs it in sbin, which is not on a regular user's PATH.
  const all = new Set([...folders, ...folders.map((folder) => join(folder, "../sbin"))])
  const files = await which("nats-server", { path: [...all].join(delimiter), all: true, nothrow: true })
  const faults = []
  for (const file of files ?? []) {
    const problem = await findBinaryProblem(file)
    if (problem === undefined) {
      await copyFile(file, join(work, serverFileName()))
      return join(work, serverFileName())
    }
    faults.push(`${file}: ${problem}`)
  }
  throw new Error(faults.join("; ") || "nats-server was not found")
}

function debianSkipReason() {
  const keyring = debianKeyring()
  return (
    describeMissingTool("apt-get") ??
    (existsSync(keyring) ? undefined : `${keyring} is missing (package debian-archive-keyring)`)
  )
}

function debianKeyring() {
  return process.env["DEBIAN_KEYRING"] ?? "/usr/share/keyrings/debian-archive-keyring.gpg"
}

/** @type {ServerSource["get"]} */
async function fromDebian(work) {
  // Use this machine's Debian mirror, so that its proxy and mirror settings keep working. `--print-uris`
  // reads only the source lists, so it needs neither root nor a prior `apt-get update`.
  const uris = await runCommand("apt-get", ["update", "--print-uris"], 30)
  const uri = process.env["DEBIAN_MIRROR"] ?? /^'(\S+\/debian)\/dists\/[^/']+\/InRelease'/m.exec(uris)?.[1]
  if (!uri) throw new Error("no Debian mirror found in this machine's apt sources; set DEBIAN_MIRROR")
  const folders = ["state/lists/partial", "cache/archives/partial", "sources.d", "preferences.d", "out"]
  for (const folder of folders) await mkdir(join(work, folder), { recursive: true })
  await writeFile(
    join(work, "sources.d/nats.sources"),
    `Types: deb\nURIs: ${uri}\nSuites: forky sid\nComponents: main\nSigned-By: ${debianKeyring()}\n`,
  )
  await writeFile(join(work, "status"), "")
  await writeFile(join(work, "apt.conf"), aptConfiguration(work))
  const options = {
    cwd: join(work, "out"),
    env: { ...process.env, APT_CONFIG: join(work, "apt.conf"), LC_ALL: "C" },
  }
  await runCommand("apt-get", ["update", "-q", "-o", "APT::Update::Error-Mode=any"], 60, options)
  const versions = (await runCommand("apt-cache", ["madison", "nats-server"], 30, options))
    .split("\n")
    .flatMap((line) => line.split("|")[1]?.trim() || [])
  const pick =
    versions.find((version) => version.startsWith(`${SERVER_VERSION_MIN}-`)) ??
    versions.find(isSupportedServerVersion)
  if (pick === undefined)
    throw new Error(
      `the Debian archive has no supported version (available: ${versions.join(", ") || "none"})`,
    )
  await runCommand("apt-get", ["download", "-q", `nats-server=${pick}`], 60, options)
  const deb = (await readdir(options.cwd)).find((file) => file.endsWith(".deb"))
  await runCommand("dpkg-deb", ["-x", deb ?? "", join(work, "x")], 30, options)
  return join(work, "x/usr/sbin/nats-server")
}

/**
 * Returns an apt configuration that confines apt to `work`. APT_CONFIG is read after /etc/apt/apt.conf.d and
 * before the command line, so proxy settings still apply while hooks are cleared.
 *
 * @param {string} work
 */
function aptConfiguration(work) {
  return [
    `Dir::Etc::sourcelist "/dev/null";`,
    `Dir::Etc::sourceparts "${work}/sources.d";`,
    `Dir::Etc::preferencesparts "${work}/preferences.d";`,
    `Dir::Etc::preferences "/dev/null";`,
    `Dir::State "${work}/state";`,
    `Dir::State::status "${work}/status";`,
    `Dir::Cache "${work}/cache";`,
    `APT::Sandbox::User "";`,
    `APT::Get::AllowUnauthenticated "false";`,
    `Acquire::AllowInsecureRepositories "false";`,
    `Acquire::Languages "none";`,
    `Acquire::PDiffs "false";`,
    `Acquire::Retries "3";`,
    `Acquire::http::Timeout "15";`,
    `Acquire::https::Timeout "15";`,
    `#clear APT::Update::Pre-Invoke;`,
    `#clear APT::Update::Post-Invoke;`,
    `#clear APT::Update::Post-Invoke-Success;`,
    `#clear DPkg::Post-Invoke;`,
    "",
  ].join("\n")
}

/** Returns this machine's platform as the releases name it, such as `windows-amd64`. */
function releasePlatform() {
  const system = process.platform === "win32" ? "windows" : process.platform
  return `${system}-${process.arch === "x64" ? "amd64" : process.arch}`
}

/** @type {NonNullable<ServerSource["hindrance"]>} */
function releaseSkipReason() {
  if (process.env["LOCKSTEP_NATS_RELEASES"] === "off") return "disabled by LOCKSTEP_NATS_RELEASES=off"
  return process.platform === "win32" ? undefined : describeMissingTool("tar")
}

/**
 * Downloads the official release, and verifies it against the release's SHA256SUMS. `LOCKSTEP_NATS_RELEASES`
 * selects a mirror with the same layout, such as `v2.15.4/nats-server-v2.15.4-linux-amd64.tar.gz`. The list
 * comes from the same place, so it detects damage, but not a dishonest mirror.
 *
 * @type {ServerSource["get"]}
 */
async function fromRelease(work) {
  const releases = (process.env["LOCKSTEP_NATS_RELEASES"] || RELEASES).replace(/\/+$/, "")
  const name = `nats-server-v${SERVER_VERSION_MIN}-${releasePlatform()}`
  const isZip = process.platform === "win32"
  const [folder, archiveName] = [`${releases}/v${SERVER_VERSION_MIN}`, `${name}.${isZip ? "zip" : "tar.gz"}`]
  const sums = String(await download(`${folder}/SHA256SUMS`)).split("\n")
  const [sha256] = sums.map((line) => line.split(/[\s*]+/)).find(([, file]) => file === archiveName) ?? []
  if (sha256 === undefined) throw new Error(`${folder}/SHA256SUMS does not list ${archiveName}`)
  const url = `${folder}/${archiveName}`
  const archive = await download(url)
  const found = createHash("sha256").update(archive).digest("hex")
  if (found !== sha256)
    throw new Error(`checksum mismatch for ${url}: expected SHA-256 ${sha256}, got ${found}`)
  if (isZip) {
    const file = join(work, serverFileName())
    await writeFile(file, readZipEntry(archive, `${name}/${serverFileName()}`), { mode: 0o755 })
    return file
  }
  await writeFile(join(work, "archive.tar"), await promisify(gunzip)(archive))
  await runCommand("tar", ["-xf", "archive.tar"], 30, { cwd: work })
  return join(work, name, "nats-server")
}

/** @param {string} url */
async function download(url) {
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(RELEASE_S_MAX * 1000) })
    if (!response.ok || response.body === null) throw new Error(`HTTP status ${response.status}`)
    const chunks = []
    let bytes = 0
    let reportedMs = performance.now()
    for await (const chunk of response.body) {
      chunks.push(chunk)
      bytes += chunk.length
      if (bytes > RELEASE_BYTES_MAX) throw new Error(`the download exceeds ${RELEASE_BYTES_MAX} bytes`)
      if (performance.now() - reportedMs < 5000) continue
      reportedMs = performance.now()
      logProgress(`downloaded ${(bytes / 1e6).toFixed(1)} MB so far`)
    }
    return Buffer.concat(chunks)
  } catch (cause) {
    throw new Error(`${url}: ${describeError(cause)}`, { cause })
  }
}

/** @type {ServerSource["get"]} */
async function fromGo(work) {
  await runCommand("go", ["install", `github.com/nats-io/nats-server/v2@v${SERVER_VERSION_MIN}`], 600, {
    env: { ...process.env, GOBIN: work, CGO_ENABLED: "0" },
  })
  return join(work, serverFileName())
}
