// Renders declarations as sections of the reference.
import { posix } from "node:path"
import type { Declaration } from "./declarations.ts"
import { code, paragraphs, signatureBlock, splitDefault, table } from "./markdown.ts"
import { basesOf, type Member, membersOf, signatureOf, variantsOf } from "./members.ts"

/** A declaration's section on a page. */
export interface Entry {
  readonly page: string
  readonly name: string
  readonly declaration: Declaration
  readonly isExported: boolean
  /**
   * The members to show, or with `-` to hide. Undefined shows all. An empty list also hides the signature.
   */
  readonly only: ReadonlyArray<string> | undefined
}

/** The most inherited members that a section names. Beyond that, it only links to their type. */
const NAMES_LISTED_MAX = 5

/** Renders the entries of one page, with links to the entries of all pages. */
export class ApiRenderer {
  readonly #page: string
  readonly #entries: ReadonlyArray<Entry>

  constructor(page: string, entries: ReadonlyArray<Entry>) {
    this.#page = page
    this.#entries = entries
  }

  section(entry: Entry): string {
    const { name, declaration, isExported, only } = entry
    const [description = "", ...examples] = declaration.doc.split(/^@example\n/m)
    const signature = only?.length === 0 ? "" : signatureOfDeclaration({ ...declaration, name })
    return paragraphs([
      `### ${code(name)}`,
      signature && signatureBlock(signature),
      this.#prose(description, entry),
      isExported ? "" : "This type is not exported by name.",
      ...examples.map((example) => example.trim()),
      signature === "" && only?.length !== 0 ? this.#members(entry) : "",
    ])
  }

  #members(entry: Entry): string {
    const { name, declaration } = entry
    const { module, node } = declaration
    if (node.type === "TSTypeAliasDeclaration" && name.endsWith("Event"))
      return this.#events(entry, variantsOf(module, node.typeAnnotation))
    const entryOf = (base: Declaration | undefined): Entry | undefined =>
      this.#entries.find((other) => other.declaration.node === base?.node)
    const isError = declaration.doc.includes("\nRemedy: ")
    const members = membersOf(declaration, (base) => entryOf(base) === undefined)
      .filter((member) => isShown(entry, member))
      .filter((member) => !isError || (!/^(_tag|name|constructor)$/.test(member.name) && member.doc !== ""))
    const inherited = basesOf(declaration).flatMap((baseName) => {
      const base = entryOf(module.resolve(baseName))
      if (baseName === "AsyncDisposable") return ["Works with `await using`."]
      if (base === undefined || isError) return []
      const names = membersOf(base.declaration).flatMap((member) =>
        isShown(base, member) ? [code(member.name)] : [],
      )
      const listed = names.length > NAMES_LISTED_MAX ? "the members of" : `${names.join(", ")} from`
      return [`Also has ${listed} ${this.#link(base)}.`]
    })
    const properties = members.filter(({ type }) => type !== undefined)
    const methods = members.filter(({ type }) => type === undefined)
    return paragraphs([...inherited, this.#properties(entry, properties), this.#methods(entry, methods)])
  }

  #properties(entry: Entry, properties: ReadonlyArray<Member>): string {
    const areOptions = /(Options|Settings|Limits|Timing)$/.test(entry.name)
    const rows = properties.map(({ name, type = "", doc, isOptional }) => {
      const { description, value } = areOptions ? splitDefault(doc) : { description: doc, value: "" }
      return [
        code(isOptional && !areOptions ? `${name}?` : name),
        this.#type(type, entry),
        this.#prose(value, entry) || (areOptions && !isOptional ? "required" : ""),
        this.#prose(description, entry),
      ]
    })
    return table([areOptions ? "Option" : "Property", "Type", "Default", "Description"], rows)
  }

  /** Methods share a table, unless one of them needs more than a line of code and a paragraph. */
  #methods(entry: Entry, methods: ReadonlyArray<Member>): string {
    if (!methods.some(({ doc, signature = "" }) => doc.includes("\n\n") || signature.includes("\n")))
      return table(
        ["Method", "Description"],
        methods.map(({ signature = "", doc }) => [code(signature), this.#prose(doc, entry)]),
      )
    return paragraphs(
      methods.flatMap(({ name, signature = "", doc }) => [
        `#### ${code(name === "constructor" ? `new ${entry.name}` : `${entry.name}.${name}`)}`,
        signatureBlock(signature),
        this.#prose(doc, entry),
      ]),
    )
  }

  #events(entry: Entry, variants: ReturnType<typeof variantsOf>): string {
    const rows = variants.map(({ doc, members }) => [
      code(members.find(({ name }) => name === "event")?.type ?? "").replaceAll(" | ", "`, `"),
      members
        .filter((member) => member.name !== "event" && !member.doc.startsWith("@deprecated"))
        .map(({ name, isOptional }) => code(isOptional ? `${name}?` : name))
        .join(", "),
      this.#prose(doc, entry),
    ])
    return table(["`event`", "Fields", "Meaning"], rows)
  }

  /** Links a type to the first entry that it mentions. */
  #type(type: string, from: Entry): string {
    const names = type.replaceAll(/"[^"]*"/g, "").match(/\b[A-Z]\w+/g) ?? []
    const [target] = names.flatMap((name) => this.#find(name, from) ?? [])
    return target === undefined ? code(type) : this.#link(target, type)
  }

  /** Converts a docstring to Markdown, and links the names of other entries and the paths of pages. */
  #prose(doc: string, from: Entry): string {
    const reference =
      /\{@link\s+([\w.]+)\}|`([^`]+)`|\bdocs\/[\w/-]+\.md[#\w-]*|\b(?:[A-Z][a-z]+){2,}\b|\b(?:Diverged|Overloaded)\b/g
    return doc
      .trim()
      .replaceAll(/(?<!\n)\n(?!\n|- ) */g, " ")
      .replaceAll(/(?<=:|\.)\n(?=- )/g, (end, at: number, text: string) =>
        /^- .*$/.test(text.slice(0, at).split("\n").at(-1) ?? "") ? end : "\n\n",
      )
      .replace(/^@deprecated/, "**Deprecated.**")
      .replaceAll(/^(Effect|Remedy): /gm, "**$1:** ")
      .replaceAll(reference, (text, linked?: string, quoted?: string) => {
        if (text.startsWith("docs/")) return `[${text}](${posix.relative(posix.dirname(this.#page), text)})`
        const label = linked ?? quoted ?? text
        const target = this.#find((linked?.split(".")[0] ?? label).replace(/\(…?\)$/, ""), from)
        if (target !== undefined) return this.#link(target, label)
        return /^[A-Z]\w+Error$/.test(label) || linked !== undefined || label === from.name
          ? code(label)
          : text
      })
  }

  /** Finds another entry by name, preferring this page: two entry points export a `connect`. */
  #find(name: string, from: Entry): Entry | undefined {
    const named = this.#entries.filter((entry) => entry.name === name)
    const found = named.find(({ page }) => page === this.#page) ?? named[0]
    return found === from ? undefined : found
  }

  #link({ page, name }: Entry, label: string = name): string {
    return `[${code(label)}](${page === this.#page ? "" : posix.basename(page)}#${name.toLowerCase()})`
  }
}

/** Returns the code that shows a function, constant or simple type. Empty if tables show the declaration. */
function signatureOfDeclaration({ name, module, node }: Declaration): string {
  if (node.type === "FunctionDeclaration" || node.type === "TSDeclareFunction")
    return signatureOf(module, `function ${name}`, node)
  if (node.type === "VariableDeclaration")
    return `const ${module.source(node.declarations[0]?.id ?? node).replace("runtime.", "")}`
  if (node.type !== "TSTypeAliasDeclaration") return ""
  const text = module.source(node)
  return text.split("\n").length > 12
    ? ""
    : text.replaceAll("readonly ", "").replace(/^type \w+/, `type ${name}`)
}

function isShown({ only }: Entry, { name }: Member): boolean {
  if (only === undefined) return true
  return only.some((item) => item.startsWith("-")) ? !only.includes(`-${name}`) : only.includes(name)
}
