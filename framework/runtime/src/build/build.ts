import {
  type ActorDefinition,
  type Determinism,
  constructActor,
  OUTBOX_CLASS,
  usesMessaging,
} from "@lockstep/actor"
import { type Build, digest, type Digest, EARLIER_CODE_PART, SEMANTICS_VERSION } from "@lockstep/core"
import { contentsUnder, coversVariables, packagesUnder, repeatedVersionsOf } from "./earlier/versions.ts"
import { describeEngine } from "./engine.ts"
import type { ModuleDependencies } from "./module-graph.ts"
import { dependenciesOfClasses } from "./modules.ts"
import { type Variables, variablePartsOf } from "./variables.ts"

/**
 * Computes this process's build: the identity of its actor code, its variables and its JavaScript engine. By default, a
 * digest of the modules identifies the code. If `name` is given, the name replaces that digest. Pass a name
 * if each machine bundles the code itself, or if a class reads a file at load time.
 *
 * A group that was killed opens by itself only if `codeUnder` gives the digests that earlier versions of Lockstep have
 * computed. Change its recipe only with `SEMANTICS_VERSION`, and keep the old one for the earlier versions.
 */
export function describeBuild(
  definitions: ReadonlyMap<string, ActorDefinition>,
  options: {
    readonly determinism: Determinism
    readonly name?: string | undefined
    readonly env?: Variables | undefined
    /** The version of the execution rules. Default: that of this version of Lockstep. */
    readonly semantics?: number
    readonly onWarning?: (detail: string) => void
  },
): Build {
  const all = [...definitions.values()].toSorted((a, b) => (a.type < b.type ? -1 : 1))
  const { semantics = SEMANTICS_VERSION, determinism, name, env = {} } = options
  const dependenciesUnder =
    name === undefined
      ? dependenciesOfClasses(all.map(({ actorClass }) => actorClass))
      : () => NO_DEPENDENCIES
  const { files, warnings } = dependenciesUnder(semantics)
  for (const warning of warnings) options.onWarning?.(warning)
  const methods = name === undefined ? all.flatMap(methodDigestsOf) : [["build", name] as const]
  const classes = new Map(
    all.map(({ type, version, actorClass }) => [
      type,
      { version, fields: Object.keys(constructActor({ type, actorClass })) },
    ]),
  )
  if (usesMessaging(definitions))
    classes.set(OUTBOX_CLASS.type, { version: OUTBOX_CLASS.version, fields: [] })
  const partsUnder = (version: number): ReadonlyArray<readonly [string, string]> => [
    ["framework", String(version)],
    ["determinism", determinism],
    ...(coversVariables(version) ? variablePartsOf(env) : []),
    ...methods,
    ...packagesUnder(version, dependenciesUnder(version)).map(
      ([one, used]) => [`package ${one}`, used] as const,
    ),
  ]
  const codeUnder = (version: number): Digest =>
    digestOf([
      ...[...partsUnder(version), ...classes].map((item) => JSON.stringify(item)),
      ...dependenciesUnder(version).files.map((file) => contentsUnder(version, file)),
    ])
  const [machine, code] = [describeEngine(), codeUnder(semantics)]
  return {
    digest: digestOf([code, ...[...machine].flat()]),
    code,
    classes,
    // File names are only for display. The digest covers the contents.
    parts: limitParts([
      ...machine,
      [EARLIER_CODE_PART, repeatedVersionsOf(semantics, env).map(codeUnder).join(" ")],
      ...partsUnder(semantics),
      ...files.map(([file, contents]) => [`module ${file}`, contents] as const),
    ]),
  }
}

const NO_DEPENDENCIES: ModuleDependencies = {
  files: [],
  packages: new Map(),
  imported: new Set(),
  warnings: [],
}

/**
 * Maximum total length, in characters, of the human-readable list of a build's components (engine, packages,
 * modules). The list is stored in a single log entry, and the size limit for entries may be small.
 */
const PARTS_LENGTH_MAX = 4000

function limitParts(all: ReadonlyArray<readonly [string, string]>): ReadonlyMap<string, string> {
  let length = 0
  return new Map(
    all.filter(([name, value]) => (length += name.length + value.length + 4) <= PARTS_LENGTH_MAX),
  )
}

function shortDigestOf(text: string): string {
  return digest(Buffer.from(text.replaceAll("\r\n", "\n"))).slice(0, 8)
}

/**
 * Returns a digest for each method, for `values` and for the rest of the class, so operators can see which
 * part changed.
 */
function methodDigestsOf({
  type,
  actorClass,
  members,
  values,
}: ActorDefinition): ReadonlyArray<readonly [string, string]> {
  let rest = Function.prototype.toString.call(actorClass)
  const methods = [...members].map(([name, { implementation, workflow }]): readonly [string, string] => {
    // A workflow's implementation is framework code, whose text differs between the bundles of one release.
    const source = Function.prototype.toString.call(workflow?.body ?? implementation)
    rest = rest.replace(source, "")
    return [`${type}.${name}`, shortDigestOf(source)]
  })
  const codecs = Array.from(values.byName.values(), (one) => [
    one.name,
    one.encode.toString(),
    one.decode.toString(),
  ])
  if (values.isDeclared) methods.push([`values of ${type}`, shortDigestOf(codecs.flat().join("\0"))])
  return [...methods, [`class ${type}`, shortDigestOf(rest)]]
}

function digestOf(texts: ReadonlyArray<string>): Digest {
  return digest(Buffer.from(JSON.stringify(texts)))
}
