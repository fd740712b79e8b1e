import { expect, it, vi } from "vitest"
import { counter, Deployed } from "./deployed.ts"

const WRONG_ON_R2 = counter({
  before: 'const FEE = process.env.LOCKSTEP_REPLICA === "r2" ? 1 : 0',
  add: "return (this.value += amount - FEE)",
})

it.for([
  { flags: [], isExposed: false },
  { flags: ["--no-surge"], isExposed: true },
])(
  "upgrades to the code that corrects a dissent, and the replica that was wrong votes again: %j",
  { timeout: 480_000 },
  async ({ flags, isExposed }) => {
    await using bank = new Deployed(WRONG_ON_R2)
    await bank.render({ partitions: 2 })
    bank.supervisor.start()
    await bank.succeed("apply")
    await using caller = await bank.caller()
    const addToAll = async () => new Set(await Promise.all(Array.from("abcdefgh", caller.add)))
    await addToAll()
    if (isExposed) {
      await bank.succeed("backup", "bank.backup") // takes a checkpoint
      await vi.waitUntil(() => bank.supervisor.output["replica-r2"]?.includes('"halted"'), 60_000)
    }

    const { code, stderr } = await bank.upgrade(counter(), "--min-calls", "0", ...flags).ended
    expect(code, `lockstep upgrade\n${stderr}`).toBe(0)
    await bank.supervisor.stop("replica-r0")
    expect(await addToAll()).toEqual(new Set([2]))
  },
)
