// What freeze.ts and the tests agree on. An archive holds actors.js, expected.json and data/. A signed one adds keys/
// and, if its release can write them, a backup and an export.
import { execFileSync } from "node:child_process"
import { readFileSync, writeFileSync } from "node:fs"
import { constants, zstdCompressSync, zstdDecompressSync } from "node:zlib"
import { type ActorClass, type Client, OutcomeUnknown } from "lockstep"
import type { TruncateOptions } from "lockstep/admin"
import { type Hosting, type Project, REPLICAS } from "./project.ts"

export const ARCHIVES = `${import.meta.dirname}/archives`

/** Archives these files of a project. Unlike gzip, zstd finds what the replicas' files have in common. */
export function pack(project: Project, files: ReadonlyArray<string>, archive: string): void {
  const options = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner"]
  const tar = execFileSync("tar", [...options, "-c", ...files], { cwd: project.folder, maxBuffer: Infinity })
  writeFileSync(archive, zstdCompressSync(tar, { params: { [constants.ZSTD_c_compressionLevel]: 19 } }))
}

export function unpack(project: Project, archive: string): Expected {
  const input = zstdDecompressSync(readFileSync(archive))
  execFileSync("tar", ["-x", "--no-same-owner", "--touch"], { cwd: project.folder, input })
  return JSON.parse(readFileSync(project.path("expected.json"), "utf8"))
}

/** The contents of expected.json: what the release's own client has seen. */
export interface Expected {
  readonly killedAtMs: number
  /** The settings of the manifest that do not depend on the machine. */
  readonly manifest?: object
  /** Each class by its name, at the time of the kill. */
  readonly killed: Record<string, Seen>
  /** Each class by its name, at the time of the backup and the export. */
  readonly saved?: Record<string, Seen>
}

export interface Seen {
  /** The listing of the class's keys, if the release has one. */
  keys?: ReadonlyArray<string>
  readonly states: Record<string, State>
  /** Calls of `add` with an idempotency key. */
  readonly calls: Array<{ key: string; amount: number; idempotencyKey: string; result: number }>
  /** Open runs of `buy`. */
  readonly runs: Array<{ id: string; key: string; amount: number }>
  /** The cursor of the event 0. */
  cursor?: string
}

export type State = { readonly balance: string } & Readonly<Record<string, string>>

/** The methods in actors.js. All classes have the first two. */
export interface Actor {
  add(amount: number, note: unknown): number
  state(): State
  attempt(action: string): void
  pay(key: string, amount: number): void
  remind(group: string, key: string, when: object): void
  announce(number: number): void
  confirm(): void
  buy(amount: number): { id: string }
}

export type Class = ActorClass<Actor> & { readonly mode: TruncateOptions["mode"] }
export type Kind = "modes" | "signed"

/** The exports of actors.js. */
export type Classes = Record<Kind, Record<string, ReadonlyArray<Class>>> & {
  readonly since: (version: string) => boolean
}

/** Gives a project the classes that a release can host. */
export function writeClasses(project: Project, version: string): void {
  const source = readFileSync(`${import.meta.dirname}/actors.js`, "utf8")
  writeFileSync(project.path("actors.js"), source.replace('"unreleased"', JSON.stringify(version)))
}

export function classesOf(project: Project): Classes {
  return project.require("./actors.js")
}

/** An argument with unsorted keys, which the releases before 0.3.0 sort. */
export function noteOf(amount: number): object {
  return { text: `note ${amount} é`, amount }
}

/** Returns the options of a group's three replicas. */
export function hostingsOf(kind: Kind, group: string): ReadonlyArray<Hosting> {
  const hostingOf = (replica: string): Hosting => ({
    replica,
    wait: {},
    // A busy server may take longer to report its settings than the second that a replica waits for them.
    accept: kind === "modes" ? ["unverified-sync-interval", "single-copy-log"] : ["unverified-sync-interval"],
    dataDir: `data/${group}-${replica}`,
    ...(kind === "modes"
      ? { group, actors: ["modes", group] }
      : { group: "shop", groups: [group], actors: ["actors"], keyFile: `keys/replica-${replica}.key` }),
  })
  return REPLICAS.map(hostingOf)
}

export function connectTo(project: Project, kind: Kind, group: string): Promise<Client> {
  if (kind === "modes") return project.connect({ group })
  return project.connect({ group: "shop", keyFile: project.path("keys/caller-app.key") })
}

/** Returns a command's result. On a busy machine, a primary can lose its lease during a command. */
export async function settle<Result>(client: Client, command: Promise<Result>): Promise<Result> {
  try {
    return await command
  } catch (error) {
    if (!(error instanceof OutcomeUnknown)) throw error
    return await settle(client, client.retry<Result>(error))
  }
}

export async function listKeys(client: Client, Class: Class): Promise<ReadonlyArray<string>> {
  const keys: Array<string> = []
  for await (const key of client.keys(Class)) keys.push(key)
  return keys.toSorted()
}

export async function readStates(
  client: Client,
  Class: Class,
  keys: ReadonlyArray<string>,
): Promise<Record<string, State>> {
  return Object.fromEntries(
    await Promise.all(keys.map(async (key) => [key, await client.actor(Class, key).state()])),
  )
}
