import {
  type CanonicalValue,
  decodeState,
  encodeState,
  tablesIn,
  type PageTree,
  Unsupported,
  type ValueClasses,
  type ValueForm,
} from "@lockstep/core"
import { findLostTable, findStrayTable, treesOf } from "./actor-pages.ts"
import { determinismGuard } from "./guard.ts"
import { constructActor, runUserCode, SITE_RULES, UserCodeFailure, type UserCodeSite } from "./user-code.ts"

// Replicas vote on the `MigrationFailed` reasons in this file. Change these texts only with
// `SEMANTICS_VERSION`.

/**
 * Converts an actor's fields from one version to the next. Must be a pure function of the fields: it runs
 * under the same determinism rules as a command, without a context. The argument is a private copy, so the
 * function may mutate and return it. You may annotate the parameter with the old version's shape, which the
 * class no longer describes.
 */
export type Migration = Bivariant["migrate"]

/** Migrations by source version: the migration at `n` converts version `n` to `n + 1`. */
export type Migrations = { readonly [version: number]: Migration }

/** The current version of an actor class and its migrations. */
interface VersionedActorClass {
  readonly type: string
  readonly version: number
  readonly actorClass: new () => object
  readonly values: ValueClasses
  /**
   * The migrations, keyed by the version that each one upgrades from. The keys run from the oldest version
   * that the class can read to `version - 1`.
   */
  readonly migrations: ReadonlyMap<number, Migration>
}

/**
 * This build (the running version of the actor code) cannot read the stored actors. The cause is one of the
 * following:
 *
 * - The build lacks a class that still has actors, messages or runs.
 * - The class's fields changed, but the class's version was not raised.
 * - The stored version is newer than the class's version.
 * - The stored version is older than the class's oldest migration.
 *
 * Effect: Nothing was executed, and the checkpoint is unchanged.
 *
 * Remedy: Start a build that can read the checkpoint. The message says what to change.
 */
export class WrongBuild extends Error {
  readonly _tag = "WrongBuild"
  override readonly name = "WrongBuild"
  /** The actor type that cannot be read. */
  readonly type: string

  /** A `problem` that is a text describes a stored actor. Any other is a whole sentence. */
  constructor(type: string, problem: string | { readonly sentence: string }, remedy: string) {
    const sentence =
      typeof problem === "string"
        ? `the checkpoint has an actor of type ${type} ${problem}`
        : problem.sentence
    super(`${sentence}. Nothing was executed, and the checkpoint is unchanged; ${remedy}.`)
    this.type = type
  }
}

/**
 * The result of a failed state migration. The `reason` text is deterministic: it does not depend on which
 * replica ran the migration or on when the migration ran.
 */
export class MigrationFailed {
  readonly problem: string
  /** The problem, and its consequence for a stored actor. */
  readonly reason: string
  /** The error that the migration threw, or one that describes the failure. For the operator's log. */
  readonly error: unknown

  constructor(problem: string, version: number, error: unknown) {
    this.problem = problem
    this.reason = `${problem}. The actor stays as it was, of version ${version}, and executes nothing: correct the migration, give the class its next version, and upgrade the group to that`
    this.error = error === undefined ? new TypeError(this.reason) : error
  }
}

/** Throws {@link WrongBuild} if this build cannot read an actor stored with version `found`. */
export function checkStoredVersionReadable(
  { type, version, migrations }: VersionedActorClass,
  found: number,
): void {
  if (found > version)
    throw new WrongBuild(
      type,
      `at version ${found}, but this build has only version ${version} of its class`,
      "start the build that wrote the checkpoint, or a later build",
    )
  const oldest = Math.min(version, ...migrations.keys())
  if (found < oldest)
    throw new WrongBuild(
      type,
      `at version ${found}, but the oldest version that this build can read is ${oldest}`,
      `start a build in which the class has a migration from version ${found}`,
    )
}

export interface MigrationOptions {
  readonly runs: 1 | 2
  /** Default: the class's wire form. */
  readonly form?: ValueForm
}

/**
 * Migrates a state to the class's current version, one version at a time. With `runs: 2`, each migration runs
 * on two copies and the results must be equal. Throws {@link WrongBuild} for a version that the class cannot
 * read.
 */
export function migrate(
  versions: VersionedActorClass,
  from: { readonly version: number; readonly fields: object },
  { runs, form = versions.values.wire }: MigrationOptions,
): Buffer | MigrationFailed {
  checkStoredVersionReadable(versions, from.version)
  let state = encodeMigrated(
    from.fields,
    form,
    treesOf(from.fields),
    (problem, error) =>
      new MigrationFailed(`${versions.type}: a value class ${problem}`, from.version, error),
  )
  if (state instanceof MigrationFailed) return state
  for (const [version, migration] of versions.migrations) {
    if (version < from.version) continue
    const step = `its migration from version ${version} to ${version + 1}`
    const fail = (problem: string, error?: unknown): MigrationFailed =>
      new MigrationFailed(`${versions.type}: ${step} ${problem}`, from.version, error)
    const site: UserCodeSite = {
      kind: "migration",
      isDeterministic: true,
      rules: form.kind === "legacy" ? undefined : SITE_RULES,
      values: versions.values,
      type: versions.type,
      key: undefined,
      member: undefined,
      describe: () => `${versions.type}: ${step}`,
    }
    const next = runMigration(migration, state, form, site, fail)
    if (next instanceof MigrationFailed) return next
    if (runs === 2) {
      const again = runMigration(migration, state, form, site, fail)
      if (again instanceof MigrationFailed || !again.equals(next))
        return fail("ran twice on equal fields and gave different ones: it depends on something else")
    }
    const isLast = version + 1 === versions.version
    const complete = isLast ? checkAndOrderFields(next, constructActor(versions), form, fail) : next
    if (complete instanceof MigrationFailed) return complete
    state = complete
  }
  return state
}

/** Validates a class's `migrations` option and returns the migrations in ascending order. */
export function readMigrations(
  given: unknown,
  version: number,
  fail: (problem: string, remedy: string) => never,
): ReadonlyMap<number, Migration> {
  if (given === undefined) return new Map()
  if (typeof given !== "object" || given === null || Array.isArray(given))
    return fail("`migrations` must be an object keyed by version", EXAMPLE)
  const migrations = new Map<number, Migration>()
  for (const [key, migration] of Object.entries(given)) {
    const from = Number(key)
    if (!Number.isSafeInteger(from) || String(from) !== key || from < 1 || from >= version)
      fail(
        `the migration key ${JSON.stringify(key)} must be a positive integer below the class's version (${version})`,
        "Use the old version as the key: the migration at key 1 converts version 1 to version 2",
      )
    if (typeof migration !== "function")
      return fail(`the migration from version ${key} is not a function`, EXAMPLE)
    if (migration.constructor.name !== "Function")
      fail(
        `the migration from version ${key} is asynchronous or a generator`,
        "Make the migration a synchronous function that computes the new fields only from the old fields",
      )
    migrations.set(from, migration as Migration) // its result is checked when it runs
  }
  const oldest = Math.min(...migrations.keys())
  for (let from = oldest; from < version; from++)
    if (!migrations.has(from))
      fail(
        `\`migrations\` starts at version ${oldest}, but the migration from version ${from} to ${from + 1} is missing`,
        "Provide one migration for each version step, from the oldest version of any stored actor to the class's current version",
      )
  return migrations
}

const EXAMPLE =
  'For example, migrations: { 1: (state) => ({ ...state, currency: "EUR" }) } converts version 1 to version 2'

interface Bivariant {
  // Method syntax lets users declare a narrower parameter type. An interface matches an index signature only
  // if its values are `any`.
  // oxlint-disable-next-line typescript/no-explicit-any
  migrate(state: { readonly [field: string]: any }): { readonly [field: string]: CanonicalValue | Structure }
}

/**
 * An object type that excludes functions and promises. Lets a migration return values whose type is an
 * interface, which TypeScript would not accept as a `CanonicalValue`.
 */
type Structure = object & { readonly call?: never; readonly then?: never }

type Fail = (problem: string, error?: unknown) => MigrationFailed

/**
 * Runs one migration under the determinism guard and returns the encoded result. Encoding immediately ensures
 * that the migration cannot change the actor's state later through a reference that it kept.
 */
function runMigration(
  migration: Migration,
  state: Uint8Array,
  form: ValueForm,
  site: UserCodeSite,
  fail: Fail,
): Buffer | MigrationFailed {
  const fields = decodeState(state, form.values)
  const trees = treesOf(fields)
  // A small table refuses too, so that a test behaves like production.
  for (const [, table] of tablesIn(fields)) table.binding = "sealed"
  const made = runUserCode(site, () => determinismGuard.silently(() => migration(fields)))
  if (!UserCodeFailure.is(made)) return encodeMigrated(made, form, trees, fail)
  const { error, violation } = made
  if (violation === undefined) return fail(`threw ${nameOf(error)}`, error)
  return fail(`called ${violation.call}, which differs from replica to replica`, violation)
}

function encodeMigrated(
  made: unknown,
  form: ValueForm,
  trees: ReadonlyArray<PageTree>,
  fail: Fail,
): Buffer | MigrationFailed {
  try {
    if (made instanceof Promise) {
      void made.catch(() => undefined) // an unhandled rejection would crash
      return fail("returned a promise, and a migration is synchronous")
    }
    if (typeof made !== "object" || made === null || Object.getPrototypeOf(made) !== Object.prototype)
      return fail("returned no plain object of fields")
    const stray = form.kind === "legacy" ? undefined : findStrayTable(made, trees)
    if (stray !== undefined) throw stray
    // A migration may return frozen fields, as Immer does.
    const fields = Object.isExtensible(made) || form.kind === "legacy" ? made : { ...made }
    return encodeState(fields, form, { tables: "stored" })
  } catch (cause) {
    if (cause instanceof Unsupported) return fail(`returned what is no data: ${cause.message}`, cause)
    return fail("returned what cannot be read", cause) // a Proxy threw
  }
}

/**
 * Checks that a migrated state has every field that a newly constructed actor has. Commands would read
 * `undefined` from a missing field. Returns the state with its fields in the same order as in a new actor, so
 * that migrated and new actors have the same object shape.
 */
function checkAndOrderFields(
  state: Buffer,
  fresh: object,
  form: ValueForm,
  fail: Fail,
): Buffer | MigrationFailed {
  const [fields, names] = [decodeState(state, form.values), Object.keys(fresh)]
  const missing = names.find((name) => !Object.hasOwn(fields, name))
  if (missing !== undefined) return fail(`left out the field ${missing}, which each new actor has`)
  const hidden = Object.keys(fields).find(
    (name) => !Object.hasOwn(fresh, name) && name in fresh && !(name in Object.prototype),
  )
  if (hidden !== undefined)
    return fail(`kept the field ${hidden}, which would hide what its class has under that name`)
  const lost = findLostTable(
    fields,
    tablesIn(fresh).map(([name]) => name),
  )
  if (lost !== undefined) return fail(`returned a wrong field: ${lost.message}`)
  const [table] = (form.values.tables === "refused" && tablesIn(fields)[0]) || []
  if (table !== undefined) return fail(`kept the Table ${table}, but the class's constructor creates none`)
  return encodeState(
    Object.fromEntries([...names, ...Object.keys(fields)].map((name) => [name, fields[name]])),
    form,
  )
}

/**
 * Returns the error's name, for use in a failure reason that must be identical on all replicas. The error's
 * message is not used, because it may differ between Node versions.
 */
function nameOf(error: unknown): string {
  try {
    return error instanceof Error ? String(error.name).slice(0, 64) : "something that is no Error"
  } catch {
    return "something that cannot be read"
  }
}
