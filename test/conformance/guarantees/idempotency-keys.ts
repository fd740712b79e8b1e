import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import type { ReplicationMode } from "@lockstep/replication"
import { expect } from "vitest"
import { ON_PACKAGE } from "../../groups/processes.ts"
import { type Bank, errorOf, type Register } from "../bank.ts"
import { MODES } from "../modes.ts"

/** A command executes once, even if its caller dies and another caller repeats it. */
export function remembersKeys(bank: Bank, it: Register): void {
  it("executes a command once if it is repeated under its idempotency key after the first caller was killed", async () => {
    const again = (key: string, cents = 5n): Promise<bigint> =>
      bank.wallet(key, { idempotencyKey: "order-1" }).deposit(cents)
    expect([await again("twice"), await again("twice")]).toEqual([5n, 5n])
    const killed = await callIn(bank.mode, bank.group.server.url, "killed", "order-1")
    killed.kill("SIGKILL") // right after the call, so its progress is unknown
    expect(await again("killed")).toBe(5n)
    const late = await callIn(bank.mode, bank.group.server.url, "late", "order-1")
    await expect.poll(() => bank.wallet("late").balance(), { timeout: bank.timeoutMs }).toBe(5n)
    late.kill("SIGKILL")
    await bank.wallet("late").deposit(1n)
    const first = bank.group.primary ?? bank.group.names[0] ?? "" // stopping the primary forces a failover
    await bank.group.stop(first)
    expect(await Promise.all([again("late"), again("late")])).toEqual([5n, 5n])
    expect(await errorOf(again("late", 6n))).toMatchObject({
      _tag: "InvalidArgument",
      message: expect.stringContaining('the idempotency key "order-1" was used'),
    })
    expect(await bank.wallet("late").balance()).toBe(6n)
    expect(await bank.wallet("killed").balance()).toBe(5n)
    await bank.bringBack(first)
  })
}

/** Starts a client process, and resolves once it has made its call. */
async function callIn(mode: ReplicationMode, ...args: ReadonlyArray<string>): Promise<ChildProcess> {
  const [name = ""] = Object.entries(MODES).find(([, each]) => each === mode) ?? []
  const [servers = "", ...others] = args
  const program = new URL("../caller.ts", import.meta.url).pathname
  const child = spawn(
    process.execPath,
    ["--conditions=@lockstep/source", program, servers, name, ...others],
    { stdio: ["ignore", "pipe", "inherit"], env: { ...process.env, NODE_OPTIONS: ON_PACKAGE } },
  )
  await once(child.stdout, "data")
  return child
}
