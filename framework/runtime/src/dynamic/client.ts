import { type Diverged, InvalidArgument, type NoQuorum, type OutcomeUnknown } from "@lockstep/core"
import type { Reads } from "@lockstep/replication"
import type { ConnectOptions } from "../client/connect.ts"
import type { EventOptions } from "../events/subscribe.ts"
import type { EventSubscription } from "../events/subscription.ts"
import type { Api, ApiClass, ApiMethod } from "./api.ts"

/** Options for {@link connectDynamic}. */
export interface DynamicConnectOptions extends Omit<ConnectOptions, "session"> {
  /** The groups to use. Default: the default group, and every other group of its project. */
  readonly groups?: ReadonlyArray<string>
}

/** Options for {@link DynamicClient.call}. */
export interface CallOptions {
  /** Identifies a command, so that it can be repeated safely. Queries ignore it. */
  readonly idempotencyKey?: string | undefined
  /** The consistency of a query: one of the class's `mode.reads`. Default: that of the mode. */
  readonly reads?: Reads | undefined
  /** The `session` of an earlier call, through any client. This call then sees at least what that call saw. */
  readonly session?: string | undefined
}

/** The result of {@link DynamicClient.call}. */
export interface CallResult {
  /** The method's result. `toJson` gives its JSON form. */
  readonly result: unknown
  /** The token for the caller's next call. Empty if no mode in use needs one. */
  readonly session: string
}

/** Options for {@link DynamicClient.keys}. */
export interface KeyPageOptions {
  /** The `cursor` of the previous page. Default: the listing begins. */
  readonly cursor?: string | undefined
  /** The greatest number of keys in the page, from 1 to 1,000. Default: 100. */
  readonly limit?: number | undefined
  /** Lists only the keys that start with this text. */
  readonly prefix?: string | undefined
}

/** One page of a class's keys. */
export interface KeyPage {
  readonly keys: ReadonlyArray<string>
  /** Continues the listing. Absent on the last page. A page with a cursor may have fewer keys than the limit. */
  readonly cursor?: string
}

/** A client that calls actors by the names of their classes and methods. It needs none of their code. */
export interface DynamicClient extends AsyncDisposable {
  /**
   * Returns the description of the project. The result is the same object for as long as the description is
   * the same, and so are its classes and methods. A change, such as an upgrade, shows within a few seconds.
   * With `refresh`, the client asks the replicas first.
   */
  describe(options?: { readonly refresh?: boolean }): Promise<Api>
  /**
   * Returns a class's description. Rejects with {@link UnknownTarget}, or with Overloaded while a group that
   * may host the class has not described itself.
   */
  classOf(type: string): Promise<ApiClass>
  /** Returns a method's description. Rejects like `classOf`. */
  methodOf(type: string, method: string): Promise<ApiMethod>
  /**
   * Calls a command or a query. Rejects with the errors of a typed client's call and those of `methodOf`. An
   * invalid `reads` or `session` is an InvalidArgument.
   */
  call(
    type: string,
    key: string,
    method: string,
    args?: ReadonlyArray<unknown>,
    options?: CallOptions,
  ): Promise<CallResult>
  /** Resumes a call that failed with an unknown outcome, like `Client.retry`. */
  retry(error: NoQuorum | OutcomeUnknown | Diverged): Promise<CallResult>
  /** Returns one page of the keys of a class's actors. The keys are unsorted. Rejects like `Client.keys`. */
  keys(type: string, options?: KeyPageOptions): Promise<KeyPage>
  /**
   * Subscribes to a class's events, like `Client.events`. Rejects with InvalidArgument if the class has no
   * events, and with the errors of `classOf`.
   */
  events(type: string, options?: EventOptions): Promise<EventSubscription<unknown>>
  /** Rejects all pending calls and disconnects. */
  close(): Promise<void>
}

/**
 * The project has no class or method of this name.
 *
 * Effect: Nothing was executed.
 *
 * Remedy: Use one of the names that the message lists.
 */
export class UnknownTarget extends InvalidArgument {}

/** Connects to NATS, and returns a client that needs none of the classes' code. */
export function connectDynamic(_options: DynamicConnectOptions): Promise<DynamicClient> {
  return Promise.reject(new Error("The dynamic client is not implemented yet."))
}
