import { type ActorDefinition, classVersionsOf, WrongBuild } from "@lockstep/actor"
import {
  type Digest,
  invariant,
  areClassVersionsEqual,
  schemaRejectionReason,
  type Schema,
  SCHEMA_ACTOR_TYPES_MAX,
} from "@lockstep/core"
import type { CheckpointHeader } from "./checkpoint.ts"
import type { BuildActivation } from "./active-build-tracker.ts"
import { type BuildOptions, mayExecuteUnder } from "./code-agreement.ts"

/** How a schema entry in the log affects this replica. */
export type SchemaEntryResult =
  /** The entry is rejected, for example because another operator's upgrade came first. */
  | "ignored"
  /** The schema matches this build, which continues to execute. */
  | "goes-on"
  /**
   * The entry declares class versions that this replica's build does not have, so the replica stops
   * executing. The state that the replica has computed up to this entry is valid.
   */
  | "stops"
  /**
   * The entry is the log's first declaration of class versions, and this replica's build has different
   * versions. The declaration also applies to the earlier entries, so the state that the replica computed
   * from them is invalid.
   */
  | "wrong-past"

/** How a replica starts, given the checkpoint on its disk. */
type CheckpointStartupAction =
  /**
   * Start executing from the checkpoint on disk. A replica that stores only an erasure-coded shard starts
   * from the first log entry instead.
   */
  | "goes-on"
  /**
   * Load the checkpoint on disk, but execute nothing. The checkpoint was taken at a schema upgrade that
   * requires another build.
   */
  | "stops"
  /** Ask the peers for a checkpoint that this build can use. */
  | "fetches"

/**
 * Compares this build's class versions with the schema that the log declares. Invariant: a replica executes
 * an entry only if its build matches the schema at that entry.
 */
export class SchemaTracker {
  readonly #versions: Schema["versions"]
  readonly #own: BuildOptions
  #schema: Schema
  #since = 0
  /** A message that tells operators why this build cannot execute the log. Undefined if it can. */
  waitReason: string | undefined

  constructor(definitions: ReadonlyMap<string, ActorDefinition>, own: BuildOptions = {}) {
    invariant(
      definitions.size <= SCHEMA_ACTOR_TYPES_MAX,
      "the number of actor classes in a group must not exceed SCHEMA_ACTOR_TYPES_MAX",
    )
    this.#own = own
    this.#versions = classVersionsOf(definitions)
    this.#schema = { number: 0, versions: this.#versions }
  }

  /** The schema at the last executed position. */
  get schema(): Schema {
    return this.#schema
  }

  /**
   * The current class versions and the log position at which they took effect, to be stored in a checkpoint
   * header.
   */
  get stated(): Pick<CheckpointHeader, "schema" | "since"> {
    return { schema: this.#schema, since: this.#since }
  }

  /**
   * Decides how the replica starts, given the header of the checkpoint on its disk. Throws WrongBuild if the
   * checkpoint requires newer class versions than this build has, unless the checkpoint was taken exactly at
   * the upgrade entry. For any other version mismatch, the replica starts but waits instead of executing.
   */
  startFrom(header: CheckpointHeader, kept: "whole" | "shard"): CheckpointStartupAction {
    const { schema } = header
    if (this.fits(header)) {
      // A replica with a shard replays from the first entry, which only the first schema covers.
      if (kept === "shard") return schema.number <= 1 ? "goes-on" : this.#fetch(header)
      this.adopt(header)
      return "goes-on"
    }
    // A checkpoint at position 0 may come from a later build started here by mistake: ask the peers. So does a replica
    // that differs only in its code.
    if (!this.#isOlderThan(schema) || header.seq === 0 || this.fits({ schema })) return this.#fetch(header)
    const later = this.#findMismatch(schema)
    if (later !== undefined && !this.endsWith(header)) {
      // The group may have removed the class while this replica was down.
      if (later.own === undefined) return this.#fetch(header)
      throw wrongBuild(later)
    }
    if (kept === "shard") return "goes-on"
    this.adopt(header)
    this.waitReason = this.#describeMismatch(header)
    return "stops"
  }

  /** Whether a checkpoint's schema matches `versions` (default: this build's), and its code this build's. */
  fits({ schema, code }: Pick<CheckpointHeader, "schema" | "code">, versions = this.#versions): boolean {
    return areClassVersionsEqual(schema.versions, versions) && mayExecuteUnder(code, this.#own)
  }

  /** Whether this build has every class of a checkpoint in the same version. It may have further ones. */
  covers({ schema }: Pick<CheckpointHeader, "schema">): boolean {
    return [...schema.versions].every(([type, version]) => this.#versions.get(type) === version)
  }

  /**
   * Whether a checkpoint was taken exactly at a log entry that declares newer class versions than this build
   * has. This build stores such a checkpoint so that the next build can start from it. This build may not
   * store any other checkpoint with newer class versions.
   */
  endsWith({ schema, since, seq }: Pick<CheckpointHeader, "schema" | "since" | "seq">): boolean {
    return seq === since && seq > 0 && this.#isOlderThan(schema)
  }

  /** Applies a schema entry of the log, and returns its effect on this replica. */
  follow(next: Schema, stated: { readonly source: string; readonly seq: number }): SchemaEntryResult {
    const { source, seq } = stated
    const current = this.#schema
    if (schemaRejectionReason(next, { source, current }) !== undefined) return "ignored"
    this.adopt({ schema: next, since: seq })
    if (this.fits({ schema: next })) return "goes-on"
    this.waitReason = this.#describeMismatch({ schema: next, since: seq })
    return current.number === 0 ? "wrong-past" : "stops"
  }

  /** Handles the voters' agreement on the code of this schema, which also applies to its earlier entries. */
  followCode(code: Digest): "goes-on" | "wrong-past" {
    if (mayExecuteUnder(code, this.#own)) return "goes-on"
    this.waitReason = OTHER_CODE_REASON
    return "wrong-past"
  }

  /** Handles a change of the active build, which may bring new class versions. */
  handleBuildChange({ build, at, isUpgrade }: BuildActivation): void {
    this.waitReason = undefined
    const versions = new Map([...build.classes].map(([type, { version }]) => [type, version]))
    // Until an operator declares a schema, each replica knows only its own versions.
    if (this.#schema.number === 0 ? !isUpgrade : this.fits({ schema: this.#schema }, versions)) return
    this.adopt({ schema: { number: this.#schema.number + 1, versions }, since: at })
  }

  /** Records that the peers offer a checkpoint that this build cannot use. */
  handleUnusableCheckpoint(header: CheckpointHeader): void {
    this.waitReason = this.#describeMismatch(header)
  }

  /** Sets the current schema, from a checkpoint, a schema entry or a build change. */
  adopt({ schema, since }: Pick<CheckpointHeader, "schema" | "since">): void {
    this.#schema = schema
    this.#since = since
  }

  #fetch(header: CheckpointHeader): "fetches" {
    this.waitReason = this.#describeMismatch(header)
    return "fetches"
  }

  #isOlderThan({ versions }: Schema): boolean {
    return [...this.#versions].every(([type, version]) => version <= (versions.get(type) ?? 0))
  }

  #describeMismatch({ schema, since, code }: Pick<CheckpointHeader, "schema" | "since" | "code">): string {
    const found = this.#findMismatch(schema)
    if (found === undefined && !mayExecuteUnder(code, this.#own)) return OTHER_CODE_REASON
    if (found === undefined) return "this replica is waiting for a checkpoint from its peers"
    const { type, theirs, own } = found
    const what =
      theirs === undefined
        ? `class ${type} is not one of the group's actor classes`
        : `class ${type} is at version ${theirs}`
    const where = since === 0 ? "the group's replicas report that" : `log entry ${since} declares that`
    const here = own === undefined ? "this build does not include the class" : `this build has version ${own}`
    const isOld = (theirs ?? 0) > (own ?? 0)
    const remedy = isOld
      ? "restart this replica with code that has the class version that the group uses"
      : "this replica cannot execute commands until the group has upgraded its class versions and taken a checkpoint. To upgrade, call upgradeSchema() while a quorum of replicas still runs the previous code"
    const removal =
      own === undefined
        ? ". To remove the class from the group, call upgradeSchema() while all voters run the previous code"
        : ""
    return `${where} ${what}, but ${here}: ${remedy}${removal}`
  }

  /**
   * Returns a class whose version in this build differs from its version in the schema. If there are several,
   * prefers one for which this build has the older version.
   */
  #findMismatch({ versions }: Schema): VersionMismatch | undefined {
    const types = new Set([...versions.keys(), ...this.#versions.keys()])
    const differences = [...types]
      .map((type): VersionMismatch => ({ type, theirs: versions.get(type), own: this.#versions.get(type) }))
      .filter(({ theirs, own }) => theirs !== own)
    return differences.find(({ theirs = 0, own = 0 }) => theirs > own) ?? differences[0]
  }
}

const OTHER_CODE_REASON =
  "this group has erasure-coded checkpoints, and has run other code, packages or variables than this replica. This replica executes nothing, because it could change the results of old log entries. Start the previous build. To deploy this one, raise the version of a class, and call upgradeSchema() while a quorum still runs the previous build (docs/reference/rules/builds.md#choosing-the-cutover-yourself)"

interface VersionMismatch {
  readonly type: string
  readonly theirs: number | undefined
  readonly own: number | undefined
}

function wrongBuild({ type, theirs, own }: VersionMismatch): WrongBuild {
  return new WrongBuild(
    type,
    `at version ${theirs}, but this build has only version ${own} of its class`,
    "start the build that wrote the checkpoint, or a later build",
  )
}
