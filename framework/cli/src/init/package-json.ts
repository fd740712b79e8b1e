import { errorMessageOf, Failure } from "@lockstep/operator/text"

type Section = "scripts" | "dependencies" | "devDependencies"

const DEPENDENCY_SECTIONS = ["dependencies", "devDependencies", "optionalDependencies", "peerDependencies"]

/** A project's package.json. Entries can be added to it, but never changed. */
export class PackageJson {
  /** The names of the added entries, such as `scripts.dev`. */
  readonly added: Array<string> = []
  readonly #original: string
  readonly #fields: Record<string, unknown>

  constructor(text: string) {
    this.#original = text
    this.#fields = parse(text)
  }

  get isModule(): boolean {
    return this.#fields["type"] === "module"
  }

  /** The contents, with the original indentation and line endings. */
  get text(): string {
    const indentation = /^[ \t]+(?=")/m.exec(this.#original)?.[0] ?? "  "
    const text = `${JSON.stringify(this.#fields, undefined, indentation)}\n`
    return this.#original.includes("\r\n") ? text.replaceAll("\n", "\r\n") : text
  }

  dependsOn(name: string): boolean {
    return DEPENDENCY_SECTIONS.some((section) => name in this.#section(section))
  }

  addDependency(section: Exclude<Section, "scripts">, name: string, version: string): void {
    if (!this.dependsOn(name)) this.#add(section, name, version)
  }

  /** Returns the name of the first script whose command matches. */
  findScript(pattern: RegExp): string | undefined {
    return Object.entries(this.#section("scripts")).find(([, command]) => pattern.test(String(command)))?.[0]
  }

  /** Adds a script unless one has this command, and returns its name. A name that is taken gets a suffix. */
  addScript(name: string, command: string): string {
    const scripts = this.#section("scripts")
    const existing = Object.keys(scripts).find((one) => scripts[one] === command)
    if (existing !== undefined) return existing
    if (name in scripts) return this.addScript(`${name}:actors`, command)
    this.#add("scripts", name, command)
    return name
  }

  #add(section: Section, name: string, value: string): void {
    this.#fields[section] = { ...this.#section(section), [name]: value }
    this.added.push(`${section}.${name}`)
  }

  #section(name: string): Readonly<Record<string, unknown>> {
    const section = this.#fields[name]
    return isRecord(section) ? section : {}
  }
}

function parse(text: string): Record<string, unknown> {
  try {
    const fields: unknown = JSON.parse(text.trimStart()) // trims a BOM too
    if (isRecord(fields)) return fields
    throw new Error("it must hold an object")
  } catch (cause) {
    throw new Failure(
      "refused",
      `package.json is not valid: ${errorMessageOf(cause)}. Nothing was changed.`,
      "fix the file, then run the same command again",
    )
  }
}

function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value)
}
