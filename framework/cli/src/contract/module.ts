import { type ApiClass, type ApiMethod, declarationOf, isFoundByName } from "@lockstep/runtime/dynamic"
import { printableJson, printable } from "../terminal.ts"
import { propertyNameOf, TypeWriter } from "./typescript-writer.ts"

/** The first line of a generated module. */
export const MODULE_HEADER = "// Written by `lockstep contract`."

/**
 * Returns a TypeScript module that declares the classes for `client.actor()`, `client.events()` and
 * `client.keys()`. All text from a description becomes a string literal or a comment, and never code.
 */
export function moduleOf(classes: ReadonlyArray<ApiClass>, defaultGroup: string): string {
  const names = exportNamesOf(classes)
  return [
    `${MODULE_HEADER} Do not edit it; run the command again when the classes change.`,
    ...(classes.some((one) => modeTypeOf(one) !== "unknown" || one.values)
      ? ['import type * as lockstep from "lockstep"']
      : []),
    'import { declareActor } from "lockstep/dynamic"',
    ...classes.flatMap((one, i) => ["", ...linesOfClass(one, { name: names[i] ?? "", defaultGroup })]),
  ].join("\n")
}

/** Reads the classes' names and `values` back from a module, which a formatter may have changed. */
export function classesOfModule(text: string): ReadonlyArray<Pick<ApiClass, "name" | "values">> {
  return Array.from(
    text.matchAll(/>\(\{\s*name: ["'](.*?)["'],(.*?)\smethods:/gs),
    ([, name = "", facts = ""]) => {
      const [, list] = /\svalues: \[(.*?)\]/s.exec(facts) ?? []
      return list === undefined ? { name } : { name, values: list.match(/[\w./-]+/g) ?? [] }
    },
  )
}

function linesOfClass(
  api: ApiClass,
  { name, defaultGroup }: { readonly name: string; readonly defaultGroup: string },
): ReadonlyArray<string> {
  const types = new TypeWriter(name)
  const methods = api.methods.flatMap((method) => [
    `  ${commentOf(notesOf(method))}`,
    `  ${propertyNameOf(method.name)}(${types.parametersOf(method)}): ${method.workflow ? "lockstep.Steps" : "Promise"}<${types.resultOf(method)}>`,
  ])
  const { methods: declared, ...facts } = declarationOf(api)
  const fields = Object.entries({
    ...facts,
    ...(!isFoundByName(api.group, defaultGroup) && { group: api.group }),
  })
  return [
    commentOf(`The methods of ${api.name}, version ${api.version}.`),
    `export interface ${name} {`,
    ...methods,
    "}",
    ...types.aliases,
    "",
    `export const ${name} = declareActor<${name}, ${modeTypeOf(api)}>({`,
    ...fields.map(([field, value]) => `  ${field}: ${printableJson(value)},`),
    "  methods: [",
    ...declared.map((method) => `    ${printableJson(method)},`),
    "  ],",
    "})",
  ]
}

function notesOf({ kind, workflow, allow, parameters }: ApiMethod): string {
  const described = parameters.flatMap(({ name, schema: { description } }) =>
    typeof description === "string" ? `@param ${name} ${description}` : [],
  )
  return [
    `A ${workflow ? "workflow" : kind}.`,
    ...(allow ? [`Only for ${allow.join(", ") || "nobody"}.`] : []),
    ...described,
  ].join(" ")
}

function commentOf(text: string): string {
  return `/** ${printable(text.replaceAll(/\s+/g, " ")).replaceAll("*/", "*\\/")} */`
}

/** The type decides which `reads` and `r` compile. */
function modeTypeOf({ mode: { kind, rules } }: ApiClass): string {
  return MODE_TYPES.get(kind)?.(rules) ?? "unknown"
}

const MODE_TYPES = new Map<string, (rules: ApiClass["mode"]["rules"]) => string>([
  ["state-machine", () => "lockstep.StateMachineMode"],
  ["primary-backup", () => "lockstep.PrimaryBackupMode"],
  ["multi-master", () => "lockstep.MultiMasterMode"],
  [
    "leaderless",
    (rules) => {
      const sizes = ["n", "r", "w"].map((size) => `${size}: ${Number(rules[size])}`).join("; ")
      return `lockstep.LeaderlessMode<{ ${sizes}; sloppy: ${rules["sloppy"] === true}; conflicts: lockstep.Conflicts }>`
    },
  ],
])

/** The global types that a module uses, which a class must not hide. */
const GLOBALS = [
  "Array",
  "Date",
  "Map",
  "Promise",
  "ReadonlyArray",
  "ReadonlyMap",
  "ReadonlySet",
  "Set",
  "Uint8Array",
  "Object",
]

/** Returns `Wallet` for `shop/Wallet`, or `ShopWallet` if another class ends with the same name. */
function exportNamesOf(classes: ReadonlyArray<ApiClass>): ReadonlyArray<string> {
  const short = classes.map(({ name }) => identifierOf(name.slice(name.lastIndexOf("/") + 1)))
  const taken = new Set(GLOBALS)
  return classes.map(({ name }, i) => {
    const own = short[i] ?? ""
    const wanted = short.filter((other) => other === own).length === 1 ? own : identifierOf(name)
    let chosen = GLOBALS.includes(wanted) ? `${wanted}Actor` : wanted
    for (let count = 2; taken.has(chosen); count++) chosen = `${wanted}${count}`
    taken.add(chosen)
    return chosen
  })
}

/** A capital first letter rules out every reserved word. */
function identifierOf(name: string): string {
  const joined = name
    .split(/[^A-Za-z0-9]+/)
    .map((word) => word.charAt(0).toUpperCase() + word.slice(1))
    .join("")
  return /^[A-Z]/.test(joined) ? joined : `Actor${joined}`
}
