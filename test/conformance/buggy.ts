import type { ReplicationMode } from "@lockstep/replication"
import {
  type ActorContext,
  ActorError,
  Command,
  lastWriteWins,
  leaderless,
  multiMaster,
  primaryBackup,
  Query,
  Replicated,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { z } from "zod"

/** These variables are set only in a replica's process. */
const { BUGGY_MODE, BUGGY_VERSION } = process.env

export const MISTAKES = {
  loops(): void {
    for (let at = 0; at < 1; at *= 2);
  },
  allocates(): void {
    for (const pages = []; ;) pages.push(PAGE.slice())
  },
  recurses(): void {
    MISTAKES.recurses()
  },
  throws(): void {
    throw new TypeError("a bug")
  },
  rejects(): void {
    void Promise.reject(new SyntaxError("a late bug"))
  },
}
export type Mistake = keyof typeof MISTAKES

const PAGE = Array.from({ length: 50_000 }, () => 0)

/** Each mode has a single replica, so that a restart is cheap and a retry meets the same quarantine. */
export const LONE_MODES = {
  stateMachine: stateMachine({ faults: 0, faultModel: "crash" }),
  primaryBackup: primaryBackup({
    replication: "synchronous",
    replicas: 1,
    timing: { leaseMs: 300, clockErrorMs: 10 },
  }),
  multiMaster: multiMaster({ conflicts: lastWriteWins(), replicas: 1 }),
  leaderless: leaderless({ n: 1, r: 1, w: 1, conflicts: lastWriteWins() }),
}

/**
 * Returns a class that makes one mistake in each kind of user code. The migration of version 2 makes it for the actors
 * that `age` has marked, and version 3 corrects that and the condition. The modes that merge state have no migrations.
 */
// oxlint-disable-next-line max-lines-per-function -- the function is one class
export function buggyIn(mode: ReplicationMode, mistake: Mistake, version: number) {
  const err = MISTAKES[mistake]
  // A caller applies the schema too, and must not make the mistake itself.
  const schema = z.int().refine(() => (BUGGY_MODE !== undefined && err(), true))
  const trapped = () =>
    new Proxy([0], { get: (list, name) => (name === "0" && err(), Reflect.get(list, name)) })
  const migrate = (state: { isOld?: boolean }) => (version === 2 && state.isOld === true && err(), state)
  const migrations = { ...(version > 1 && { 1: migrate }), ...(version > 2 && { 2: migrate }) }
  const inOrder = mode.state === undefined && { version, migrations, messaging: true }
  const IfVoted = mode.traits.executes === "all" ? Workflow({ onFailure: "fail" }) : () => undefined

  @Replicated({ name: `Buggy-${mistake}`, version: 1, mode, ...inOrder })
  class Buggy {
    count = 0
    isOld = false

    @Command()
    add(): number {
      return ++this.count
    }

    @Query()
    read(): number {
      return this.count
    }

    @Command()
    age(): void {
      this.isOld = true
    }

    @Command()
    command(): void {
      this.count++
      err()
    }

    @Query()
    query(): void {
      err()
    }

    @Command({ args: [schema] })
    schema(step: number): void {
      this.count += step
    }

    @Command()
    result(): unknown {
      this.count++
      return trapped()
    }

    @Command()
    error(): void {
      this.count++
      throw new ActorError("Declined", trapped())
    }

    @Command()
    send(member: "handler" | "timer", context: ActorContext): void {
      context.send(Buggy, context.key, member === "timer" ? { after: 1 } : {})[member]()
    }

    @Command()
    handler(): void {
      this.command()
    }

    @Command()
    timer(): void {
      this.command()
    }

    @IfVoted
    *workflow(context: WorkflowContext): Steps<void> {
      err()
      yield* context.actor(Buggy, context.key).add()
    }

    @IfVoted
    *condition(context: WorkflowContext): Steps<void> {
      yield* context.until(() => (version < 3 && err(), true))
      yield* context.actor(Buggy, context.key).add()
    }

    @IfVoted
    *effect(context: WorkflowContext): Steps<void> {
      const effect = async (): Promise<void> => {
        await Promise.resolve()
        err()
        await new Promise(() => undefined)
      }
      yield* context.run("charge", effect, { attempts: 1 })
      yield* context.actor(Buggy, context.key).add()
    }
  }
  return Buggy
}

/** The classes of a replica process. */
export const actors = Object.entries(LONE_MODES)
  .filter(([name]) => name === BUGGY_MODE)
  .flatMap(
    ([, mode]) =>
      Object.keys(MISTAKES).map((mistake) => buggyIn(mode, mistake as Mistake, Number(BUGGY_VERSION))), // its own keys
  )
