import {
  type ActorContext,
  Command,
  lastWriteWins,
  leaderless,
  multiMaster,
  primaryBackup,
  Replicated,
  stateMachine,
  type Steps,
  Table,
  Workflow,
  type WorkflowContext,
} from "lockstep"

export const MODE_VARIABLE = "BENCH_GROWTH_MODE"

/** Each mode has its smallest group. The long lease spares a busy machine a failover. */
export const MODES = {
  stateMachine: { replicas: 1, mode: stateMachine({ faults: 0, faultModel: "crash" }) },
  primaryBackup: {
    replicas: 2,
    mode: primaryBackup({
      replication: "synchronous",
      replicas: 2,
      inSyncMin: 2,
      timing: { leaseMs: 10_000 },
    }),
  },
  multiMaster: { replicas: 2, mode: multiMaster({ conflicts: lastWriteWins(), replicas: 2 }) },
  leaderless: { replicas: 3, mode: leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() }) },
}

export type ModeName = keyof typeof MODES

/** Returns a class that works in every mode. */
export function itemOf(name: ModeName) {
  @Replicated({ name: "bench/Item", version: 1, mode: MODES[name].mode })
  class Item {
    value = 0

    @Command()
    write(value: number): number {
      return (this.value = value)
    }

    @Command()
    close(context: ActorContext): void {
      context.delete()
    }
  }
  return Item
}

/** Returns the classes that need tables or messaging. */
export function shopOf(name: ModeName) {
  const { mode } = MODES[name]

  @Replicated({ name: "bench/Login", version: 1, mode, messaging: true, expiresAfter: "1 second" })
  class Login {
    @Command()
    open(): void {}
  }

  @Replicated({ name: "bench/Shop", version: 1, mode, messaging: true })
  class Shop {
    readonly orders = new Table<number, string>()
    rung = 0

    @Command()
    put(number: number, count: number): void {
      for (let i = number; i < number + count; i++) this.orders.set(i, `order ${i} of ${this.orders.size}`)
    }

    @Command()
    take(count: number): void {
      for (let i = 0; i < count; i++)
        for (const [number] of this.orders.range({ limit: 1 })) this.orders.delete(number)
    }

    @Command()
    ring(count: number): number {
      return (this.rung += count)
    }

    @Command()
    remind(timer: string, after: number, context: ActorContext): void {
      context.send(Shop, context.key, { name: timer, after }).ring(1)
    }

    @Command()
    forward(context: ActorContext): void {
      context.send(Shop, context.key).ring(1)
    }

    @Command()
    announce(number: number, context: ActorContext<number>): void {
      context.emit(number)
    }
  }
  return { Login, Shop }
}

/** Returns a class whose transactions and runs need a state machine. */
export function clerkOf(Shop: ReturnType<typeof shopOf>["Shop"]) {
  @Replicated({ name: "bench/Clerk", version: 1, mode: MODES.stateMachine.mode, messaging: true })
  class Clerk {
    @Command({ transaction: "group" })
    put(number: number, context: ActorContext): void {
      context.call(Shop, "shop").put(number, 1)
    }

    @Command({ transaction: "group" })
    take(calls: number, count: number, context: ActorContext): void {
      for (let i = 0; i < calls; i++) context.call(Shop, "shop").take(count)
    }

    @Workflow()
    *deliver(after: number, context: WorkflowContext): Steps<void> {
      yield* context.actor(Shop, "shop").ring(1)
      if (after > 0) yield* context.sleep(after)
    }
  }
  return Clerk
}

function actorsOf(name: ModeName) {
  if (name === "multiMaster" || name === "leaderless") return [itemOf(name)]
  const { Login, Shop } = shopOf(name)
  return [itemOf(name), Login, Shop, ...(name === "stateMachine" ? [clerkOf(Shop)] : [])]
}

export const actors = actorsOf((process.env[MODE_VARIABLE] ?? "stateMachine") as ModeName) // set by growth.ts
