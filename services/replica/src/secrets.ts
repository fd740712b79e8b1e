import { readFileSync } from "node:fs"
import { join } from "node:path"
import { decodeTextFile } from "./text.ts"

/** Secret environment variables, by name. */
export type Secrets = Readonly<Record<string, string>>

const BYTES_MAX = 64 * 1024
/** A shorter text occurs by chance, so it is hidden only as a whole word. */
const LONG_LENGTH_MIN = 8
const JSON_STRING = /"(?:[^"\\]|\\.)*"/g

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
  const names = new Map(
    Object.entries(secrets).flatMap(([name, value]) => formsOf(value).map((form) => [form, name] as const)),
  )
  if (names.size === 0) return (text) => text
  const forms = [...names.keys()].toSorted((a, b) => b.length - a.length) // one secret may contain another
  const pattern = new RegExp(forms.map(patternOf).join("|"), "g")
  return (text) =>
    text.replace(pattern, (form: string, index: number) =>
      form.length < LONG_LENGTH_MIN && isJsonSyntax(text, index) ? form : `[secret ${names.get(form)}]`,
    )
}

/** Returns a secret, its long lines and a URL's password: each as it is, as in JSON, and as in a URL. */
function formsOf(value: string): ReadonlyArray<string> {
  const lines = value.split("\n").map((line) => line.trim())
  return [
    value,
    URL.parse(value)?.password ?? "",
    ...lines.filter(({ length }) => length >= LONG_LENGTH_MIN),
  ].flatMap((part) =>
    part === "" ? [] : [part, JSON.stringify(part).slice(1, -1), encodeURIComponent(part)],
  )
}

/** A word also begins after an escape such as `\n`. */
function patternOf(form: string): string {
  const escaped = RegExp.escape(form)
  return form.length < LONG_LENGTH_MIN
    ? String.raw`(?<=^|[^a-zA-Z\d\\]|\\[nrt])${escaped}(?![a-zA-Z\d])`
    : escaped
}

/** Whether a position lies outside the strings of a JSON log line. A number there equals a short secret only by chance. */
function isJsonSyntax(text: string, index: number): boolean {
  return text.startsWith('{"time":') && !text.slice(0, index).replace(JSON_STRING, "").includes('"')
}
