import type { HttpRequestOptions } from "@lockstep/actor"
import type { ModeContract } from "@lockstep/replication"
import type { Json } from "./json.ts"

/**
 * The description of a project's groups and classes, as their replicas report it. Plain data.
 *
 * @example
 * ```ts
 * import { type Api, connectDynamic } from "lockstep/dynamic"
 *
 * await using client = await connectDynamic({ servers: "nats://127.0.0.1:4222" })
 * const api: Api = await client.describe()
 * console.log(api.classes.map(({ name }) => name))
 * ```
 */
export interface Api {
  /** The groups, sorted by name. */
  readonly groups: ReadonlyArray<ApiGroup>
  /** The classes of all groups, sorted by name. */
  readonly classes: ReadonlyArray<ApiClass>
}

/** One replica group of an {@link Api}. */
export interface ApiGroup {
  /** The group's name. */
  readonly name: string
  /** The number of partitions. */
  readonly partitions: number
  /** The voting replicas. */
  readonly replicas: ReadonlyArray<string>
  /** Why the group's classes are unknown. Absent once enough replicas have described them. */
  readonly problem?: string
}

/** One actor class of an {@link Api}. */
export interface ApiClass {
  /** The `name` in `@Replicated`, such as `"shop/Wallet"`. It may contain `/`. */
  readonly name: string
  /** The group that hosts the class. */
  readonly group: string
  /** The `version` in `@Replicated`. */
  readonly version: number
  /** The replication mode: its `kind`, its options (`rules`), and the `reads` that queries may request. */
  readonly mode: ModeContract
  /** Whether the class has `messaging: true`, and so can have events. */
  readonly messaging: boolean
  /** The option `events` in `@Replicated`. Absent if the class lacks it. */
  readonly events?: { readonly allow: ReadonlyArray<string> | "anyone" }
  /** The sorted names of the value classes. Absent if the class lacks the option `values`. */
  readonly values?: ReadonlyArray<string>
  /** The commands and queries, in the order of the class's source. */
  readonly methods: ReadonlyArray<ApiMethod>
}

/** One command or query of an {@link ApiClass}. */
export interface ApiMethod {
  /** The method's name. */
  readonly name: string
  /** The class's name and the method's, such as `"shop/Wallet/deposit"`. */
  readonly target: string
  /** Whether the method has `@Command()` or `@Query()`. */
  readonly kind: "command" | "query"
  /** Whether the method returns a promise. */
  readonly isAsynchronous: boolean
  /** The callers that may call the method. Absent if every caller may. */
  readonly allow?: ReadonlyArray<string>
  /** Present if the method says `allow: "anyone"`. */
  readonly isForAnyone?: true
  /** Present if the method is an override that has lost `"args"` or `"returns"` of its base method. Lists them. */
  readonly uninherited?: ReadonlyArray<string>
  /** The parameters in order, without the context. */
  readonly parameters: ReadonlyArray<ApiParameter>
  /**
   * Present if the method has `args`. Lists the indexes of the parameters whose schemas transform their input.
   * A caller without the class's code cannot run a transform, so it asks the replicas to do so.
   */
  readonly transforms?: ReadonlyArray<number>
  /** The `values` of the method's class. */
  readonly values?: ReadonlyArray<string>
  /** Present if the only parameter is an `HttpRequest`. The names of the headers are in lower case. */
  readonly request?: Required<HttpRequestOptions>
  /** The schema of the result's JSON form. `{}` if the method declares none. */
  readonly result: JsonSchema
  /**
   * Present if the method has `@Workflow()`. The method is then a command whose own result is the id of the run that
   * it starts. `workflow.result` is the schema of the run's result, or `{}`.
   */
  readonly workflow?: { readonly result: JsonSchema }
}

/** One parameter of an {@link ApiMethod}. */
export interface ApiParameter {
  /** The name in the method's source, or `arg0`, `arg1` and so on if the source has none. */
  readonly name: string
  /** The schema of the argument's JSON form. `{}` if nothing is known. */
  readonly schema: JsonSchema
  /** Whether a call may leave the argument out. */
  readonly isOptional: boolean
}

/**
 * A JSON Schema, draft 2020-12, without `$schema` and `$id`. A recursive schema has `$defs` at its root, and
 * each `$ref` in it has the form `#/$defs/NAME`.
 */
export interface JsonSchema {
  readonly [keyword: string]: Json
}
