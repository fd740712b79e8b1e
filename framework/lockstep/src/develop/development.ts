import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import {
  type ActorClass,
  defineActor,
  type Duration,
  type EffectAttempt,
  hasWorkflows,
  type Provider,
} from "@lockstep/actor"
import { printableLines } from "@lockstep/core"
import { type Server, startServer, startSiteCluster } from "@lockstep/nats"
import { linkGroups } from "@lockstep/operator"
import {
  ActorLogPrinter,
  DevelopmentClock,
  type Host,
  host,
  type HostEvent,
  hostWithClockOffsets,
  MessagingNotices,
  providersOf,
  type WatchdogSettings,
} from "@lockstep/runtime"

/** Options for {@link develop} and {@link developSites}. */
export interface DevelopOptions {
  /** The default group, for classes that name none. Default: `"main"`. */
  readonly group?: string
  /** Values for `context.inject()`, from `provide()`. Default: each dependency creates its own value. */
  readonly dependencies?: ReadonlyArray<Provider>
  /**
   * Functions that replace the outside effects of workflows, by the name given to `context.run()`, such as
   * `{ mail: () => "sent" }`. Any other effect runs as written. Default: none.
   */
  readonly effects?: Readonly<Record<string, (attempt: EffectAttempt) => unknown>>
  /** Number of replicas. Default: as many as the classes' modes require, or 3 for `developSites`. */
  readonly replicas?: number
  /** Number of partitions in each group. Not available for `developSites`. Default: 1. */
  readonly partitions?: number
  /** Whether keys that start with the same `{tag}` share a partition. Not available for `developSites`. Default: false. */
  readonly tags?: boolean
  /**
   * With `"disk"`, each replica stores its checkpoints in a temporary folder, as `splitGroup()` requires. Not available
   * for `developSites`. Default: `"memory"`, which starts faster.
   */
  readonly storage?: "memory" | "disk"
  /**
   * The limit for code that never ends, and the reaction to it. With `endsProcess`, such code ends this process, so a
   * test fails instead of hanging. Default: a report after 5 s of CPU time.
   */
  readonly watchdog?: WatchdogSettings
  /**
   * Receives the events of all replicas. The default listener writes to stderr: `context.log`, warnings about a class's
   * replication mode, dead letters, stalled channels, failed effects, and unexpected errors thrown by actors. It prints those
   * errors because the caller receives only the error's name.
   */
  readonly onEvent?: (event: HostEvent & { readonly replica: string }) => void
}

/**
 * The replicas of some classes, running in this process for experiments and tests. Their data is discarded
 * when they close.
 */
export interface Development extends AsyncDisposable {
  /** Server URL to pass to `connect()`. */
  readonly servers: string
  /** The nats-server, for tests that kill or restart it. */
  readonly server: Server
  /** The running replicas. Each hosts all groups. */
  readonly hosts: ReadonlyArray<Host>
  /**
   * Permanently moves `context.now` forward by a number of milliseconds, or by a text such as `"30 days"`, so tests
   * need not wait. Timers that become due fire in the background. To see their effects, await the result, which is
   * the same as awaiting `settled()`. Affects `stateMachine` and `primaryBackup` classes. The other modes read the
   * system clock.
   *
   * While a workflow has an open run, the time moves in the background too. It stops wherever a run or a timer without
   * `every` is due, and waits for running effects. So thirty sleeps of a day all end, and no effect times out. A run that
   * ends on the way is remembered as if it had ended last.
   */
  advance(duration: Duration): PromiseLike<void>
  /**
   * Resolves when no timer or run is due, no effect is running, and every message has been executed or has become a
   * dead letter. It does not wait for calls that you have not awaited, or for the pause between an effect's attempts.
   * After `timeoutMs` milliseconds, rejects with an Error that names the remaining work. Default: 10,000.
   */
  settled(options?: { readonly timeoutMs?: number }): Promise<void>
  /** Stops the replicas and the server. */
  close(): Promise<void>
}

/**
 * Starts local replicas that host `actors`, for development and tests. The classes may have any modes and
 * groups. Launches a nats-server with temporary storage, runs the replicas in this process, and links all groups
 * that have a class with `messaging: true`.
 *
 * @example
 * ```ts
 * import { type ActorContext, Command, connect, Replicated } from "lockstep"
 * import { develop } from "lockstep/develop"
 *
 * @Replicated({ name: "Seat" })
 * class Seat {
 *   heldUntilMs = 0
 *
 *   @Command()
 *   hold(context: ActorContext): boolean {
 *     if (context.now < this.heldUntilMs) return false
 *     this.heldUntilMs = context.now + 60_000
 *     return true
 *   }
 * }
 *
 * await using group = await develop([Seat])
 * await using client = await connect({ servers: group.servers })
 * const seat = client.actor(Seat, "12A")
 * console.log(await seat.hold(), await seat.hold()) // true false
 * group.advance(60_000)
 * console.log(await seat.hold()) // true
 * ```
 */
export async function develop(
  actors: ReadonlyArray<ActorClass>,
  options: DevelopOptions = {},
): Promise<Development> {
  const count = options.replicas ?? Math.max(1, ...actors.map((actor) => defineActor(actor).mode.replicas))
  const names = Array.from({ length: count }, (_, i) => `r${i}`)
  const dependencies = providersOf(options)
  const server = await startServer()
  const onEvent = options.onEvent ?? stderrReporterFor(actors, server.url)
  const hosts: Array<Host> = []
  const clock = new DevelopmentClock(hosts, { hasWorkflows: actors.map(defineActor).some(hasWorkflows) })
  const { advance, settled, offsetsOf } = clock
  const folder = options.storage === "disk" ? mkdtempSync(join(tmpdir(), "lockstep-develop-")) : undefined
  let closing: Promise<void> | undefined
  const close = (): Promise<void> => (closing ??= closeAll(hosts, { server, clock, folder }))
  try {
    for (const replica of names)
      hosts.push(
        await hostWithClockOffsets(
          {
            servers: server.url,
            actors,
            dependencies,
            group: options.group ?? "main",
            replica,
            ...(folder !== undefined && { dataDir: join(folder, replica) }),
            environment: "development",
            accept: ["unverified-callers"],
            watchdog: options.watchdog ?? {},
            create: { replicas: names, partitions: options.partitions ?? 1, tags: options.tags },
            onEvent: (event) => onEvent({ ...event, replica }),
          },
          offsetsOf,
        ),
      )
    await linkMessagingGroups(server.url, hosts)
  } catch (cause) {
    await close()
    throw cause
  }
  return { servers: server.url, server, hosts, advance, settled, close, [Symbol.asyncDispose]: close }
}

/**
 * A replica group in this process that simulates several sites, each with one replica and its own
 * nats-server.
 */
export interface DevelopedSites extends AsyncDisposable {
  /** The server URL of each site, to pass to `connect()`. */
  readonly servers: ReadonlyArray<string>
  /** The replica of each site. */
  readonly hosts: ReadonlyArray<Host>
  /** Cuts the network between the sites, isolating each from all others. */
  cut(): void
  /** Restores the network. The sites reconnect within about two seconds. */
  join(): void
  /** Stops all replicas and servers. */
  close(): Promise<void>
}

/**
 * Like {@link develop}, but starts several sites (default: three) whose network can be cut and restored. Use
 * it to test `multiMaster` classes, whose replicas all accept writes.
 *
 * @example
 * ```ts
 * import { developSites } from "lockstep/develop"
 *
 * declare class Likes {} // a multiMaster class
 *
 * const sites = await developSites([Likes])
 * sites.cut() // each site keeps accepting writes
 * sites.join() // the sites merge their writes
 * await sites.close()
 * ```
 */
export async function developSites(
  actors: ReadonlyArray<ActorClass>,
  {
    group = "main",
    replicas: count = 3,
    onEvent: listener,
    watchdog = {},
    ...replaced
  }: Omit<DevelopOptions, "partitions" | "tags" | "storage"> = {},
): Promise<DevelopedSites> {
  const dependencies = providersOf(replaced)
  const stack = new AsyncDisposableStack()
  const close = (): Promise<void> => stack.disposeAsync()
  try {
    const sites = stack.use(await startSiteCluster({ sites: count }))
    const onEvent = listener ?? stderrReporterFor(actors, sites.urls[0] ?? "")
    const replicas = sites.urls.map((_, site) => `r${site}`)
    const hosts = await Promise.all(
      replicas.map(async (replica, site) => {
        const servers = sites.urls[site] ?? ""
        const onReplicaEvent = (event: HostEvent): void => onEvent({ ...event, replica })
        const options = {
          servers,
          group,
          actors,
          dependencies,
          replica,
          environment: "development",
          accept: ["unverified-callers"],
          watchdog,
          create: { replicas },
        } as const
        const running = await host({ ...options, onEvent: onReplicaEvent })
        stack.defer(() => running.drain({ deadlineMs: DRAIN_MS }))
        return running
      }),
    )
    await linkMessagingGroups(sites.urls[0] ?? "", hosts)
    return {
      servers: sites.urls,
      hosts,
      cut: () => sites.cut(),
      join: () => sites.join(),
      close,
      [Symbol.asyncDispose]: close,
    }
  } catch (cause) {
    await close()
    throw cause
  }
}

async function linkMessagingGroups(servers: string, [first]: ReadonlyArray<Host>): Promise<void> {
  const groups = (first?.groups ?? [])
    .filter(({ status }) => status[0]?.messaging !== undefined)
    .map(({ group }) => group.group)
  if (groups.length > 1) await linkGroups({ servers, groups })
}

/**
 * Returns the default event listener, which writes warnings, dead letters and errors to stderr. An event that
 * every replica emits is printed only for the first replica.
 */
function stderrReporterFor(
  actors: ReadonlyArray<ActorClass>,
  servers: string,
): NonNullable<DevelopOptions["onEvent"]> {
  const notices = new MessagingNotices(servers)
  const logs = new ActorLogPrinter((text) => void process.stderr.write(`${text}\n`))
  const doAllExecute = (target: string): boolean =>
    actors
      .map(defineActor)
      .some(
        ({ type, mode }) =>
          mode.traits.executes === "all" && target.slice(0, target.lastIndexOf("/")) === type,
      )
  return (event) => {
    if (logs.take(event.replica, event)) return
    const notice = notices.take(event.replica, event)
    if (notice !== undefined) process.stderr.write(printableLines(`${notice}\n`))
    if (event.event === "stuck") process.stderr.write(printableLines(`${event.error}\n`))
    const isFirst = event.replica === "r0"
    if (event.event === "mode-warning" && isFirst) process.stderr.write(printableLines(`${event.detail}\n`))
    if (event.event === "actor-threw" && (isFirst || !doAllExecute(event.target)))
      process.stderr.write(printableLines(`${event.target} threw at entry ${event.seq}: ${event.error}\n`))
  }
}

/** Drain deadline on close. Short, so that unfinished commands do not delay the end of a test. */
const DRAIN_MS = 1000

async function closeAll(
  hosts: ReadonlyArray<Host>,
  {
    server,
    clock,
    folder,
  }: { readonly server: Server; readonly clock: DevelopmentClock; readonly folder: string | undefined },
): Promise<void> {
  clock.close()
  try {
    for (const running of hosts.toReversed()) await running.drain({ deadlineMs: DRAIN_MS })
  } finally {
    await server.stop()
    if (folder !== undefined) rmSync(folder, { recursive: true, force: true })
  }
}
