import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs"
import { dirname } from "node:path"
import { defineActor } from "@lockstep/actor"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import { type ApiClass, apiClassOf, describeClasses } from "@lockstep/runtime/dynamic"
import { type AddressFlags, resolveAddress } from "../deployment/address.ts"
import { checkDescribed, withProject } from "../deployment/running-project.ts"
import { printable, printableJson } from "../terminal.ts"
import { loadClasses } from "../project/classes.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { readManifest } from "../manifest/read.ts"
import { print, printStderr } from "../subcommand.ts"
import { classesOfModule, MODULE_HEADER, moduleOf } from "./module.ts"

interface ContractFlags extends AddressFlags {
  readonly source: string | undefined
  readonly out: string | undefined
  readonly types: ReadonlyArray<string>
  readonly json: boolean
}

/** A project's classes, and the group that its callers pass to `connect()`. */
interface Contract {
  readonly defaultGroup: string
  readonly classes: ReadonlyArray<ApiClass>
}

/** Implements `lockstep contract`. */
export async function runContract(flags: ContractFlags): Promise<void> {
  const { source, out, json } = flags
  if (source !== undefined && (flags.manifest ?? flags.servers) !== undefined)
    throw new Failure(
      "usage",
      `${source} and the running replicas are two sources of classes.`,
      "pass a file, or --manifest or --servers",
    )
  const replaced = out === undefined ? "" : readReplaceable(out)
  const { defaultGroup, classes: all } =
    source === undefined ? await askReplicas(flags) : await readCode(source)
  const classes = select(all, flags.types)
  const text = json ? printableJson({ defaultGroup, classes }, 2) : moduleOf(classes, defaultGroup)
  if (out === undefined) return print(text)
  try {
    mkdirSync(dirname(out), { recursive: true })
    writeFileSync(out, `${text}\n`)
  } catch (cause) {
    throw new Failure(
      "failed",
      `could not write ${out}: ${errorMessageOf(cause)}`,
      "pass a writable file as --out",
    )
  }
  printStderr(`Wrote ${out} with ${printable(classes.map(({ name }) => name).join(", "))}.`)
  for (const change of valueChangesOf(replaced, classes)) printStderr(printable(`Breaking: ${change}.`))
}

/** Describes the changes to `values` since an earlier contract. They break callers, but change no signature. */
export function valueChangesOf(earlier: string, classes: ReadonlyArray<ApiClass>): ReadonlyArray<string> {
  return classesOfContract(earlier).flatMap(({ name, values }) => {
    const next = classes.find((one) => one.name === name)
    if (next === undefined) return []
    return (values ?? [])
      .filter((value) => next.values?.includes(value) !== true)
      .map(
        (value) =>
          `${name} no longer has the value class ${value}, and refuses calls that hold one. Change those callers first`,
      )
  })
}

function classesOfContract(text: string): ReturnType<typeof classesOfModule> {
  try {
    return [...JSON.parse(text).classes]
  } catch {
    return classesOfModule(text)
  }
}

/** A slip such as `--out actors.ts` must not destroy source code. */
function readReplaceable(file: string): string {
  let text: string
  try {
    text = readFileSync(file, "utf8")
  } catch {
    return "" // there is nothing to destroy, and writing reports any other problem
  }
  if (text.trim() === "" || text.includes(MODULE_HEADER) || /^\{\s*"defaultGroup":/.test(text)) return text
  throw new Failure(
    "refused",
    `${file} exists, and lockstep contract did not write it. Nothing was changed.`,
    "delete that file, or pass another as --out",
  )
}

function askReplicas(flags: AddressFlags): Promise<Contract> {
  const address = resolveAddress(flags, "operator")
  return withProject(address, async (client) => {
    checkDescribed(client)
    return { defaultGroup: address.options.group, classes: client.api.classes }
  })
}

/** Without servers, the group of a class that names none is unknown, so such a class gets the default group. */
async function readCode(file: string): Promise<Contract> {
  if (!existsSync(file))
    throw new Failure(
      "usage",
      `${file} does not exist.`,
      "pass the module that exports `actors`, or a manifest",
    )
  const manifest = /\.ya?ml$/.test(file)
    ? readManifest(file)
    : ({
        folder: process.cwd(),
        actors: file,
        group: "main",
        placeOf: () => "the actors module",
      } as unknown as Manifest) // loading needs only these fields
  const { actors } = await loadClasses(manifest)
  const groups = new Map(actors.map(defineActor).map(({ type, group = manifest.group }) => [type, group]))
  // The replicas' description travels as JSON, so both sources give the same text.
  const described: ReturnType<typeof describeClasses> = JSON.parse(JSON.stringify(describeClasses(actors)))
  const classes = described.map((one) => apiClassOf(one, groups.get(one.name) ?? manifest.group))
  return { defaultGroup: manifest.group, classes }
}

function select(classes: ReadonlyArray<ApiClass>, types: ReadonlyArray<string>): ReadonlyArray<ApiClass> {
  const unknown = types.find((type) => !classes.some((one) => isNamed(one, type)))
  if (unknown !== undefined)
    throw new Failure(
      "usage",
      `there is no class ${printableJson(unknown)}.`,
      printable(`pass one of ${classes.map(({ name }) => name).join(", ")}`),
    )
  return types.length === 0 ? classes : classes.filter((one) => types.some((type) => isNamed(one, type)))
}

function isNamed({ name }: ApiClass, type: string): boolean {
  return name === type || name.endsWith(`/${type}`)
}
