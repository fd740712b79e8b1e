import { openConnection } from "@lockstep/nats"
import { changeOutbox } from "@lockstep/operator"
import { DEFAULT_MESSAGING_LIMITS, type ReplicationMode, type MessagingLimits } from "@lockstep/replication"
import { type ActorContext, ActorError, Command, Query, Replicated } from "lockstep"
import { onTestFinished } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { FOUR_MODES } from "./modes.ts"

export function shopIn(mode: ReplicationMode) {
  @Replicated({ name: "Shop", version: 1, mode, messaging: true })
  class Shop {
    orders = 0

    /** The message becomes a dead letter, which stays in the backlog. */
    @Command()
    order(context: ActorContext): number {
      context.send(Shop, "warehouse").ship()
      return ++this.orders
    }

    @Command()
    ship(): void {
      throw new ActorError("OutOfStock")
    }

    @Command()
    beat(context: ActorContext): void {
      context.send(Shop, context.key, { name: "beat", every: 100 }).ship()
    }

    @Command()
    rest(context: ActorContext): void {
      context.cancel("beat")
    }

    /** Nobody checks whether the rumour is new. */
    @Command()
    tell(context: ActorContext): void {
      for (const key of "abcdef") context.send(Shop, key).tell()
    }

    @Query()
    count(): number {
      return this.orders
    }
  }
  return Shop
}

export const LONG = { timeout: 60_000 }

export async function limit({ server }: HostGroup, changed: Partial<MessagingLimits>): Promise<void> {
  const connection = await openConnection({ servers: server.url, name: "operator" })
  onTestFinished(() => connection.close())
  const limits = { ...DEFAULT_MESSAGING_LIMITS, ...changed }
  await changeOutbox(connection, { group: "main", change: { _tag: "Limits", limits } })
}

/** Returns each partition's report from the replica that has executed the most messages. */
export function messagingOf(group: HostGroup) {
  const reports = ["r0", "r1", "r2"].map((name) => group.host(name).report().partitions)
  return (reports[0] ?? []).flatMap(
    (_, i) =>
      reports.flatMap((all) => all[i]?.messaging ?? []).toSorted((a, b) => b.executed - a.executed)[0] ?? [],
  )
}

// The modes that merge state have neither messages nor idempotency keys.
export const WITH_MESSAGING = FOUR_MODES.filter(
  ([, { messaging }]) => messaging !== undefined && "quorum" in messaging,
)
