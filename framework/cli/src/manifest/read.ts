import { readFileSync, statSync } from "node:fs"
import { dirname, resolve } from "node:path"
import { Failure, errorMessageOf } from "@lockstep/operator/text"
import { decodeTextFile } from "@lockstep/replica-service/text"
import { type Document, isMap, isNode, isScalar, isSeq, LineCounter, parseDocument } from "yaml"
import type * as z from "zod"
import { findClusterInconsistencies, managesServers } from "./existing-cluster.ts"
import { findGatewayErrors } from "./gateway.ts"
import type { Manifest } from "./manifest.ts"
import { findRateLimitErrors } from "./rate-limits.ts"
import { jsonSchema, ManifestSchema } from "./schema.ts"
import { expandWorkers, findWorkerErrors, firstWorkersOf } from "./workers.ts"

const BYTES_MAX = 256 * 1024

/**
 * Reads and validates a manifest, tolerating variations in encoding and in the spelling of keys. Throws a
 * `Failure` that lists each error with its line and column.
 */
export function readManifest(file: string): Manifest {
  const lineCounter = new LineCounter()
  const document = parseDocument(readManifestText(file), {
    schema: "failsafe",
    lineCounter,
    prettyErrors: false,
  })
  const at = (offset = 0): string => {
    const { line, col } = lineCounter.linePos(offset)
    return `${file}:${line}:${col}`
  }
  throwIfManifestErrors(document.errors.slice(0, 1).map(({ pos, message }) => `${at(pos[0])}: ${message}`))
  throwIfManifestErrors(
    [...normalizeKeys(document.contents, jsonSchema())].map(
      ([offset, problem]) => `${at(offset)}: ${problem}`,
    ),
  )
  const placeOf: Manifest["placeOf"] = (...path) => at(offsetOf(document, path))
  const { data, error } = ManifestSchema.safeParse(valueOf(document, file), { error: describeTypeIssue })
  if (error !== undefined)
    throw invalidManifest(
      error.issues.map(
        ({ path, message }) => `${placeOf(...path)}: ${path.join(".") || "the manifest"} ${message}`,
      ),
    )
  const manifest = {
    ...data,
    replicas: expandWorkers(data.replicas),
    folder: dirname(resolve(file)),
    placeOf,
  }
  throwIfManifestErrors([...findWorkerErrors(manifest)])
  throwIfManifestErrors([
    ...findInconsistencies(manifest),
    ...findUnknownReplicas(manifest),
    ...findRateLimitErrors(manifest),
    ...findGatewayErrors(manifest),
  ])
  return manifest
}

/** Throws a `Failure` that lists `mistakes`, unless the list is empty. */
export function throwIfManifestErrors(mistakes: ReadonlyArray<string>): void {
  if (mistakes.length > 0) throw invalidManifest(mistakes)
}

function invalidManifest(mistakes: ReadonlyArray<string>): Failure {
  const message = ["the manifest is invalid. Nothing was changed.", ...mistakes].join("\n  ")
  return new Failure("usage", message, "fix the manifest, then run the same command again")
}

function readManifestText(file: string): string {
  const found = statSync(file, { throwIfNoEntry: false })
  if (found?.isFile() !== true)
    throw new Failure(
      "usage",
      `manifest ${file} does not exist.`,
      "create the manifest (docs/operating/deploy.md), or pass the path of an existing one with --manifest",
    )
  if (found.size > BYTES_MAX)
    throw invalidManifest([`${file}: the file has ${found.size} bytes; the maximum is ${BYTES_MAX}`])
  const text = decodeTextFile(readFileSync(file))
  if (text === undefined)
    throw invalidManifest([`${file}: the encoding is neither UTF-8 nor UTF-16: save the file as UTF-8`])
  if (text.startsWith("```"))
    throw invalidManifest([`${file}:1:1: remove the Markdown fence (\`\`\`) around the manifest`])
  return text.replaceAll(/\r\n?/g, "\n").replaceAll("\u00A0", " ")
}

function valueOf(document: Document, file: string): unknown {
  try {
    return document.toJS()
  } catch (cause) {
    // an undefined YAML alias, or too many aliases
    throw invalidManifest([`${file}: ${errorMessageOf(cause)}`])
  }
}

/**
 * Rewrites keys such as `max_bytes` and `MaxBytes` to the schema's spelling, in place. Yields an error for
 * each unknown or duplicate key.
 */
function* normalizeKeys(
  node: unknown,
  schema: unknown,
): Generator<readonly [offset: number | undefined, problem: string]> {
  const { properties, additionalProperties, items } = (schema ?? {}) as z.core.JSONSchema.BaseSchema // our own
  if (isSeq(node)) for (const item of node.items) yield* normalizeKeys(item, items)
  // the keys of a map such as `groups` are the user's names
  if (isMap(node) && properties === undefined)
    for (const { value } of node.items) yield* normalizeKeys(value, additionalProperties)
  if (!isMap(node) || properties === undefined) return
  const [names, seen] = [Object.keys(properties), new Set<string>()]
  for (const { key, value } of node.items) {
    if (!isScalar(key)) continue
    const written = String(key.value)
    const name = names.find((known) => known.toLowerCase() === written.toLowerCase().replaceAll(/[-_ ]/g, ""))
    if (name === undefined)
      yield [
        key.range?.[0],
        `unknown setting ${JSON.stringify(written)}; expected one of ${names.join(", ")}`,
      ]
    else if (seen.has(name)) yield [key.range?.[0], `${name} is set twice`]
    else {
      seen.add((key.value = name))
      yield* normalizeKeys(value, properties[name])
    }
  }
}

function offsetOf(document: Document, path: ReadonlyArray<PropertyKey>): number | undefined {
  const node = document.getIn(path, true)
  if (isNode(node)) return node.range?.[0]
  return path.length === 0 ? 0 : offsetOf(document, path.slice(0, -1))
}

function describeTypeIssue(issue: z.core.$ZodRawIssue): string | undefined {
  if (issue.code !== "invalid_type") return undefined
  if (issue.input === undefined) return "is missing"
  if (issue.expected === "array") return "must be a list, such as [a, b]"
  return issue.expected === "object" || issue.expected === "record"
    ? "must be a map of settings, such as { name: value }"
    : "must be a single value"
}

/**
 * Yields an error message for each conflict between manifest fields, such as a duplicate name or port. Covers
 * only the conflicts that can be found without loading the actor classes.
 */
function* findInconsistencies(manifest: Manifest): Generator<string> {
  const { log, replicas, callers, env = {}, secrets = [], placeOf } = manifest
  const { servers } = log
  const addresses = [
    ...(managesServers(manifest) ? servers : []).flatMap(({ host, port, routePort }) => [
      `${host} port ${port}`,
      `${host} port ${routePort}`,
    ]),
    ...replicas.flatMap(({ host, healthPort }) =>
      healthPort === undefined ? [] : `${host} port ${healthPort}`,
    ),
  ]
  for (const name of duplicatesOf(servers.map((one) => one.name)))
    yield `${placeOf("log", "servers")}: two servers are named ${name}`
  for (const name of duplicatesOf(replicas.map((one) => one.name)))
    yield `${placeOf("replicas")}: two replicas are named ${name}`
  for (const name of duplicatesOf(callers)) yield `${placeOf("callers")}: two callers are named ${name}`
  for (const name of secrets.filter((one, i) => Object.hasOwn(env, one) || secrets.indexOf(one) < i))
    yield `${placeOf("secrets")}: the variable ${name} is listed twice in env and secrets`
  for (const address of duplicatesOf(addresses))
    yield `${placeOf("log", "servers")}: ${address} is used twice: each port, routePort and healthPort on a host must be unique`
  yield* findClusterInconsistencies(manifest)
}

/** Yields an error message for each replica that a group names but the manifest does not list. */
function* findUnknownReplicas({ groups, replicas, placeOf }: Manifest): Generator<string> {
  const names = firstWorkersOf({ replicas }).map(({ name }) => name)
  for (const [group, settings] of Object.entries(groups))
    for (const [i, name] of (settings.replicas ?? []).entries())
      if (!names.includes(name))
        yield `${placeOf("groups", group, "replicas", i)}: no replica is named ${name}; expected one of ${names.join(", ")}`
}

/**
 * Returns the names that occur more than once, in lower case. The comparison ignores case, because the names
 * become file names and some file systems are case-insensitive.
 */
function duplicatesOf(names: ReadonlyArray<string>): ReadonlySet<string> {
  return new Set(names.map((name) => name.toLowerCase()).filter((name, i, all) => all.indexOf(name) < i))
}
