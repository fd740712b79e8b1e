import { type ActorClass, define } from "@lockstep/actor"
import { type Server, startServer, startSites } from "@lockstep/nats"
import type { HostEvent } from "../host/events.ts"
import { type Host, host, hostAt } from "../host/host.ts"
import { TimeAhead } from "./time-ahead.ts"

/** How large the group is, and who is told of what its replicas do. */
export interface DevelopOptions {
  /** Default: as many as the modes of the classes need. */
  readonly replicas?: number
  /** Default: 1. */
  readonly partitions?: number
  /** Default: what a class threw by mistake is written to stderr: callers are told its name alone. So is what its mode warns of. */
  readonly onEvent?: (event: HostEvent & { readonly replica: string }) => void
}

/** A whole group on this machine, in this process: for a first try and for a user's own tests. Nothing is kept. */
export interface Development extends AsyncDisposable {
  /** Where to connect. */
  readonly servers: string
  readonly server: Server
  readonly hosts: ReadonlyArray<Host>
  /**
   * Lets time pass for commands that are called from now on: `context.now` is so many milliseconds later, for good. What expires can be tested without a wait. (A
   * class with a primary asks the machine's clock, which stays as it is.)
   */
  advance(ms: number): void
  close(): Promise<void>
}

/** Starts a nats-server with a temporary store, and the replicas of a group `"main"` that hosts these classes. */
export async function develop(
  actors: ReadonlyArray<ActorClass>,
  options: DevelopOptions = {},
): Promise<Development> {
  const count = options.replicas ?? Math.max(1, ...actors.map((actor) => define(actor).mode.replicas))
  const names = Array.from({ length: count }, (_, i) => `r${i}`)
  const server = await startServer()
  const hosts: Array<Host> = []
  const ahead = new TimeAhead()
  const advance = (ms: number): void => {
    if (!(ms >= 0)) throw new TypeError(`time passes by a number of milliseconds from 0, not by ${ms}`)
    for (const [partition] of hosts[0]?.status.entries() ?? [])
      ahead.advance(partition, Math.max(...hosts.map(({ status }) => status[partition]?.applied ?? 0)), ms)
  }
  let closing: Promise<void> | undefined
  const close = (): Promise<void> => (closing ??= closeAll(hosts, server))
  try {
    for (const replica of names)
      hosts.push(
        await hostAt(
          {
            servers: server.url,
            actors,
            replica,
            environment: "development",
            accept: ["unverified-callers"],
            create: { replicas: names, partitions: options.partitions ?? 1 },
            onEvent: (event) => (options.onEvent ?? mistakesOf(actors))({ ...event, replica }),
          },
          ahead,
        ),
      )
  } catch (cause) {
    await close()
    throw cause
  }
  return { servers: server.url, server, hosts, advance, close, [Symbol.asyncDispose]: close }
}

/** A group whose replicas are at sites of their own, each with a nats-server; in this process, too. */
export interface DevelopedSites extends AsyncDisposable {
  /** Where to connect at each site. */
  readonly servers: ReadonlyArray<string>
  readonly hosts: ReadonlyArray<Host>
  /** Cuts the network between the sites: from here on each is alone. */
  cut(): void
  /** Mends it: the sites find each other within two seconds or so. */
  join(): void
  close(): Promise<void>
}

/**
 * As {@link develop}, at several sites whose network can be cut: for classes whose replicas all take writes (`multiMaster`). Default: three sites.
 */
export async function developSites(
  actors: ReadonlyArray<ActorClass>,
  { replicas: count = 3, onEvent = mistakesOf(actors) }: Omit<DevelopOptions, "partitions"> = {},
): Promise<DevelopedSites> {
  const stack = new AsyncDisposableStack()
  const close = (): Promise<void> => stack.disposeAsync()
  try {
    const sites = stack.use(await startSites({ sites: count }))
    const replicas = sites.urls.map((_, site) => `r${site}`)
    const hosts = await Promise.all(
      replicas.map(async (replica, site) => {
        const servers = sites.urls[site] ?? ""
        const told = (event: HostEvent): void => onEvent({ ...event, replica })
        const options = {
          servers,
          actors,
          replica,
          environment: "development",
          accept: ["unverified-callers"],
          create: { replicas },
        } as const
        const running = await host({ ...options, onEvent: told })
        stack.defer(() => running.drain({ deadlineMs: PATIENCE_MS }))
        return running
      }),
    )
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

/** Writes them to stderr. What all replicas come to, the first one tells. */
function mistakesOf(actors: ReadonlyArray<ActorClass>): NonNullable<DevelopOptions["onEvent"]> {
  const doAllExecute = actors.some((actor) => define(actor).mode.traits.executes === "all")
  return (event) => {
    const isFirst = event.replica === "r0"
    if (event.event === "mode-warning" && isFirst) process.stderr.write(`${event.detail}\n`)
    if (event.event === "actor-threw" && (isFirst || !doAllExecute))
      process.stderr.write(`${event.target} threw at entry ${event.seq}: ${event.error}\n`)
  }
}

/** Whoever ends a test does not wait for what it has left undone, milliseconds. */
const PATIENCE_MS = 1000

async function closeAll(hosts: ReadonlyArray<Host>, server: Server): Promise<void> {
  try {
    for (const running of hosts.toReversed()) await running.drain({ deadlineMs: PATIENCE_MS })
  } finally {
    await server.stop()
  }
}
