import { setTimeout as sleep } from "node:timers/promises"
import { connect, LockstepError } from "lockstep"
import { connectDynamic } from "lockstep/dynamic"
import { describe, expect, it } from "vitest"
import { ACTORS } from "../../framework/cli/test/supervisor.ts"
import { startDeployedGroup } from "../bench/deployed-group.ts"
import { afflict } from "../sick-machine.ts"

const MODES = {
  stateMachine: ACTORS,
  primaryBackup: ACTORS.replace(
    /stateMachine\(.*?\)/,
    `primaryBackup({ replication: "synchronous" })`,
  ).replace("stateMachine", "primaryBackup"),
}

describe("a log that has no leader for longer than the default deadline", () => {
  it.each(Object.entries(MODES))(
    "fails only the calls with a deadline of their own, with %s",
    { timeout: 180_000 },
    async (mode, source) => {
      await using group = await startDeployedGroup(source)
      const { Counter } = await import(group.module)
      await using opened = await connect(group.caller)
      await using unopened = await connect(group.caller)
      await using dynamic = await connectDynamic(group.caller)
      await using strict = await connect({ ...group.caller, limits: { deadlineMs: 10_000 } })
      const add = (client: typeof opened, key: string): Promise<unknown> =>
        client.actor<{ add(amount: number): number }>(Counter, key).add(1)
      await Promise.all([add(opened, "warm"), add(strict, "warm")])
      // The callers' server is the last one. The primary's successor must wait for the log.
      if (mode === "primaryBackup") {
        await group.supervisor.stop(`replica-r${await group.primary()}`, "SIGKILL")
        // Until its server has announced that, a command would seem delivered, and have an unknown outcome.
        await sleep(200)
      }
      using frozen = await afflict("frozen", group.serverPids.slice(0, 2))
      const late = async (): Promise<unknown> => {
        await using client = await connect(group.caller)
        return await add(client, "late")
      }
      const calls = Promise.allSettled([
        add(opened, "opened"),
        add(unopened, "unopened"),
        dynamic.call("Counter", "dynamic", "add", [1]).then(({ result }) => result),
        late(),
        group.project
          .run("call", "--manifest", "lockstep.yaml", "--caller", "shop", "Counter", "cli", "add", "1")
          .then(({ stdout, stderr }) => stdout + stderr),
      ])
      const [failure] = await Promise.all([
        add(strict, "strict").catch((error: unknown) => error),
        sleep(11_500),
      ])
      frozen[Symbol.dispose]()
      expect(failure).toBeInstanceOf(LockstepError)
      expect(await calls).toEqual([1, 1, 1, 1, "1\n"].map((value) => ({ status: "fulfilled", value })))
    },
  )
})
