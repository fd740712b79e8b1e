import { readFileSync } from "node:fs"
import { join } from "node:path"
import { decodeTextFile } from "./text.ts"

/** Secret environment variables, by name. */
export type Secrets = Readonly<Record<string, string>>

const BYTES_MAX = 64 * 1024
/** A shorter text occurs by chance, and hiding it would garble the logs. */
const HIDDEN_LENGTH_MIN = 8

/** Sets secret variables from their files, and hides their values in everything that this process logs. */
export function loadSecrets(folder: string, names: ReadonlyArray<string>): void {
  const secrets = Object.fromEntries(names.map((name) => [name, readSecret(secretPathOf(folder, name))]))
  Object.assign(process.env, secrets)
  hideInLogs(secrets)
}

export function secretPathOf(folder: string, name: string): string {
  return join(folder, `${name}.secret`)
}

/** Returns a file's text without its final line break. Throws an Error that never quotes the text. */
export function readSecret(file: string): string {
  const unusable = (problem: string): Error => new Error(`the secret ${file} ${problem}`)
  let bytes: Buffer
  try {
    bytes = readFileSync(file)
  } catch (cause) {
    const { code } = cause as NodeJS.ErrnoException // as node:fs throws
    throw unusable(code === "ENOENT" ? "does not exist" : `cannot be read (${code})`)
  }
  if (bytes.length > BYTES_MAX) throw unusable(`has ${bytes.length} bytes; the maximum is ${BYTES_MAX}`)
  const text = decodeTextFile(bytes)?.replace(/[\r\n]+$/, "")
  if (text === undefined || text.includes("\0")) throw unusable("is not text")
  if (text === "") throw unusable("is empty")
  return text
}

const FILTER = Symbol.for("lockstep.hideSecrets")

/** Returns the filter for the secrets that this process has loaded, if any. */
export function loadedSecretFilter(): ((text: string) => string) | undefined {
  return Reflect.get(globalThis, FILTER)
}

function hideInLogs(secrets: Secrets): void {
  const hide = secretFilterOf(secrets)
  // The runtime applies this filter to telemetry, and to the errors of effects, which it replicates.
  Reflect.set(globalThis, FILTER, hide)
  for (const stream of [process.stdout, process.stderr]) {
    const write = stream.write.bind(stream)
    stream.write = (chunk: unknown, ...rest: ReadonlyArray<unknown>): boolean =>
      Reflect.apply(write, stream, [typeof chunk === "string" ? hide(chunk) : chunk, ...rest])
  }
}

/** Returns a function that replaces each secret in a text with `[secret NAME]`. */
export function secretFilterOf(secrets: Secrets): (text: string) => string {
  const replacements = Object.entries(secrets)
    .flatMap(([name, value]) => Array.from(formsOf(value), (form) => ({ form, name })))
    .toSorted((a, b) => b.form.length - a.form.length) // one secret may contain another
  return (text) =>
    replacements.reduce((rest, { form, name }) => rest.replaceAll(form, `[secret ${name}]`), text)
}

/** Returns a secret, its lines and a URL's password: each as it is, as in JSON, and as in a URL. */
function formsOf(value: string): ReadonlySet<string> {
  const parts = [value, ...value.split("\n").map((line) => line.trim()), URL.parse(value)?.password ?? ""]
  return new Set(
    parts
      .filter(({ length }) => length >= HIDDEN_LENGTH_MIN)
      .flatMap((part) => [part, JSON.stringify(part).slice(1, -1), encodeURIComponent(part)]),
  )
}
