import { setTimeout as sleep } from "node:timers/promises"
import { startSiteCluster } from "@lockstep/nats"
import { type Client, LockstepError, OutcomeUnknown } from "lockstep"
import { expect, it, vi } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { Guestbook } from "./guestbook.ts"

const CUT_MS = 60_000
/**
 * Which sites' replicas are killed, and when during the partition. JetStream's leader has stepped down before
 * the first kill.
 */
const KILLS = [
  { atMs: 15_000, sites: [0] },
  { atMs: 25_000, sites: [1] },
  { atMs: 35_000, sites: [2] },
  { atMs: 45_000, sites: [0, 1, 2] },
]
/**
 * Signatures per guest and book. All sites sign the same books, and no book grows with the length of the
 * test.
 */
const SIGNATURES_PER_BOOK = 20
/**
 * Pause between a guest's calls. A call in doubt can be retried only until its client has sent 1,024 more.
 */
const PAUSE_MS = 100

/** A call whose replica was up from start to finish. */
interface Timed {
  readonly startMs: number
  readonly ms: number
  /** Whether this is the first call since the replica started. */
  readonly isFirst: boolean
}

/** A caller that keeps signing books at one site. */
class Guest {
  readonly signed: Array<{ readonly book: string; readonly name: string }> = []
  readonly timed: Array<Timed> = []
  readonly #site: string
  readonly #client: Client
  readonly #visits: Array<Promise<void>> = []
  #visit = new AbortController()
  #number = 0

  constructor(site: string, client: Client) {
    this.#site = site
    this.#client = client
  }

  /**
   * Resolves at the first result. Does not wait for the last call of an earlier visit, which may be in doubt
   * until the partition heals.
   */
  arrive(): Promise<void> {
    this.#visit = new AbortController()
    this.#visits.push(this.#stay(this.#visit.signal))
    return this.served()
  }

  /** Stops after one more call, which races with the kill of the replica. */
  leave(): void {
    this.#visit.abort()
    this.#visits.push(this.#sign())
  }

  async answered(): Promise<void> {
    await Promise.all(this.#visits)
  }

  async #stay(left: AbortSignal): Promise<void> {
    for (let isFirst = true; !left.aborted; isFirst = false, await sleep(PAUSE_MS)) {
      const startMs = performance.now()
      await this.#sign()
      if (!left.aborted) this.timed.push({ startMs, ms: performance.now() - startMs, isFirst })
    }
  }

  async #sign(): Promise<void> {
    const number = this.#number++
    const [book, name] = [`book${Math.floor(number / SIGNATURES_PER_BOOK)}`, `${this.#site}/${number}`]
    let attempt = (): Promise<void> => this.#client.actor(Guestbook, book).sign(name)
    for (;;)
      try {
        await attempt()
        this.signed.push({ book, name })
        return
      } catch (error) {
        if (!(error instanceof LockstepError)) throw error
        if (error instanceof OutcomeUnknown) attempt = () => this.#client.retry<void>(error)
        await sleep(50)
      }
  }

  /** Resolves at the next result. */
  async served(): Promise<void> {
    const before = this.timed.length
    await vi.waitFor(() => expect(this.timed.length).toBeGreaterThan(before), CUT_MS / 2)
  }
}

it("every site accepts writes during a one-minute partition with replica kills, and no write is lost", async () => {
  await using stack = new AsyncDisposableStack()
  const sites = stack.use(await startSiteCluster())
  const serversOf = (replica: string): string => sites.urls[Number(replica.slice(1))] ?? ""
  const group = stack.use(
    await ProcessGroup.start({
      module: new URL("guestbook.ts", import.meta.url),
      servers: sites.urls,
      each: (replica) => ({ settings: { servers: serversOf(replica) } }),
      disks: true,
    }),
  )
  const clients = await Promise.all(
    group.names.map((replica) =>
      group.connect({ servers: serversOf(replica), limits: { deadlineMs: 5000 } }),
    ),
  )
  for (const client of clients) stack.use(client)
  const guests = clients.map((client, site) => new Guest(`site${site}`, client))
  const restart = async (site: number): Promise<void> => {
    const [guest, replica] = [guests[site], group.replica(`r${site}`)]
    await guest?.served() // so that the kill cannot hide a hanging call
    guest?.leave()
    await replica.kill()
    await replica.start()
    await guest?.arrive()
  }
  sites.cut() // on a busy machine, a guest whose replica is slow would otherwise start at another site
  await Promise.all(guests.map((guest) => guest.arrive()))
  sites.join()
  await Promise.all(clients.map((client) => client.converged({ deadlineMs: 60_000 })))

  sites.cut()
  const cutAtMs = performance.now()
  const until = (atMs: number): Promise<void> => sleep(Math.max(0, cutAtMs + atMs - performance.now()))
  for (const kill of KILLS) {
    await until(kill.atMs)
    await Promise.all(kill.sites.map(restart))
  }
  await until(CUT_MS)
  await Promise.all(guests.map((guest) => guest.served()))
  report(guests, cutAtMs)

  sites.join()
  await sleep(1000)
  for (const guest of guests) guest.leave()
  await Promise.all(guests.map((guest) => guest.answered()))
  await Promise.all(clients.map((client) => client.converged({ deadlineMs: 60_000 })))
  sites.cut() // so that each client reads from its own site's replica
  const all = guests.flatMap(({ signed }) => signed)
  for (const [key, signed] of Map.groupBy(all, ({ book }) => book))
    for (const client of clients) {
      const { names, count } = await client.actor(Guestbook, key).read()
      expect(names.toSorted()).toEqual(signed.map(({ name }) => name).toSorted())
      expect(count).toBe(signed.length)
    }
}, 300_000)

/** Prints the latencies without asserting them, because they depend on the machine. */
function report(guests: ReadonlyArray<Guest>, cutAtMs: number): void {
  const calls = guests
    .flatMap(({ timed }) => timed)
    .filter(({ startMs, ms }) => startMs + ms >= cutAtMs)
    .toSorted((a, b) => b.ms - a.ms)
  const took = (call: Timed | undefined): string => `${call?.ms.toFixed(1)} ms`
  const longest = (some: ReadonlyArray<Timed>): string =>
    some
      .slice(0, 3)
      .map((call) => `${took(call)} at ${((call.startMs - cutAtMs) / 1000).toFixed(1)} s`)
      .join(", ")
  const [p50, p99] = [0.5, 0.01].map((share) => took(calls[Math.floor(calls.length * share)]))
  const lines = [
    `longest call during the cut: ${took(calls[0])} (${calls.length} calls, p50 ${p50}, p99 ${p99})`,
    `  first after a restart: ${longest(calls.filter(({ isFirst }) => isFirst))}`,
    `  all others: ${longest(calls.filter(({ isFirst }) => !isFirst))}`,
  ]
  process.stdout.write(`${lines.join("\n")}\n`)
}
