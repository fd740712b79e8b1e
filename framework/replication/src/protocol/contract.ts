import type { ActorDefinition } from "@lockstep/actor"
import type { Mode } from "@lockstep/core"

/**
 * Describes the classes that a replica hosts. Plain data sent as JSON, so a reader needs none of the classes'
 * code.
 */
export interface HostedClassesContract {
  /** Format version. Readers ignore unknown fields, so adding one needs no new version. */
  readonly format: 1
  /** The hosted actor classes, sorted by name. All of them use the same kind of replication mode. */
  readonly classes: ReadonlyArray<ClassContract>
  /** A replica that does not list `"values"` runs Lockstep 0.2.0 or earlier. Clients of 0.3.0 need the others too. */
  readonly features?: ReadonlyArray<ReplicaFeature>
  /** The project's classes in other groups. They tell a new client that a group's log is missing. */
  readonly elsewhere?: ReadonlyArray<ClassLocation>
}

export interface ClassLocation {
  readonly name: string
  readonly group: string
}

/**
 * `"keys"`: the replica lists the keys of a class. `"reads"`: a state machine serves reads outside the log.
 * `"values"`: the replica can read the wire form of values. `"passed"`: it can read a call that has the digest of the
 * passed arguments.
 */
export type ReplicaFeature = "keys" | "reads" | "values" | "passed"

export interface ClassContract {
  readonly name: string
  readonly version: number
  readonly mode: ModeContract
  readonly methods: ReadonlyArray<MethodContract>
}

export interface ModeContract {
  readonly kind: string
  /** In the state machine mode, the number of replicas that must return the same result for a call. */
  readonly quorum: number
  /** The mode's options, such as `faults` and `faultModel`, or `n`, `r` and `w`. */
  readonly rules: Readonly<Record<string, unknown>>
  /** The read consistencies that queries may request. */
  readonly reads: ReadonlyArray<string>
}

export interface MethodContract {
  readonly name: string
  readonly kind: "command" | "query"
  readonly isAsynchronous: boolean
}

/**
 * Builds a replica's contract: a description of the actor classes that the replica hosts, with their methods
 * and replication modes.
 */
export function contractOf(
  hosted: ReadonlyArray<readonly [ActorDefinition, Mode & Omit<ModeContract, "reads">]>,
): HostedClassesContract {
  const classes = hosted.map(([{ type, version, members }, mode]): ClassContract => ({
    name: type,
    version,
    mode: { kind: mode.kind, quorum: mode.quorum, rules: mode.rules, reads: statedReadsOf(mode) },
    methods: [...members.values()].map(({ name, kind, isAsynchronous }) => ({ name, kind, isAsynchronous })),
  }))
  return {
    format: 1,
    classes: classes.toSorted((a, b) => (a.name < b.name ? -1 : 1)),
    features: ["keys", "reads", "values", "passed"],
  }
}

/** Voters of different releases must describe a class alike, so a state machine's eventual reads are a feature instead. */
function statedReadsOf({ traits }: Mode): ReadonlyArray<string> {
  return traits.executes === "all" ? ["linearizable"] : traits.reads
}

export function encodeContract(contract: HostedClassesContract): Buffer {
  return Buffer.from(JSON.stringify(contract))
}

/**
 * Decodes a contract: a replica's description of the classes that it hosts. Returns undefined if the bytes
 * are invalid, because a faulty replica may send anything.
 */
export function decodeContract(bytes: Uint8Array): HostedClassesContract | undefined {
  try {
    const parsed: unknown = JSON.parse(Buffer.from(bytes).toString())
    return isContract(parsed) ? parsed : undefined
  } catch (cause) {
    if (cause instanceof SyntaxError) return undefined
    throw cause
  }
}

type Check = (value: unknown) => boolean

const isString: Check = (value) => typeof value === "string"

const isClass = objectOf({
  name: isString,
  version: Number.isSafeInteger,
  mode: objectOf({
    kind: isString,
    quorum: Number.isSafeInteger,
    rules: objectOf({}),
    reads: arrayOf(isString),
  }),
  methods: arrayOf(
    objectOf({
      name: isString,
      kind: (kind) => kind === "command" || kind === "query",
      isAsynchronous: (flag) => typeof flag === "boolean",
    }),
  ),
})

function isContract(value: unknown): value is HostedClassesContract {
  return objectOf({
    format: (format) => format === 1,
    classes: arrayOf(isClass),
    features: (features) => features === undefined || arrayOf(isString)(features),
    elsewhere: (all) => all === undefined || arrayOf(objectOf({ name: isString, group: isString }))(all),
  })(value)
}

function objectOf(fields: Readonly<Record<string, Check>>): Check {
  return (value) =>
    typeof value === "object" &&
    value !== null &&
    Object.entries(fields).every(([name, check]) => check(Reflect.get(value, name)))
}

function arrayOf(check: Check): Check {
  return (value) => Array.isArray(value) && value.every(check)
}
