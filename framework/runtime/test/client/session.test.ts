import { Partition } from "@lockstep/core"
import { Command, connect, primaryBackup, Replicated } from "lockstep"
import { develop } from "lockstep/develop"
import { describe, expect, it } from "vitest"
import { decodeSession, encodeSession } from "../../src/client/session.ts"

const logIds = ["5b21b3a5-0b0c-4b0e-8d0e-0a4c5c7d9e10"]
const told = new Map([
  [Partition(0), Buffer.from("what partition 0 told")],
  [Partition(7), Buffer.from([0, 255])],
])

describe("a session token", () => {
  it("round-trips as a cookie-safe string", () => {
    const text = encodeSession(told, { logIds })
    expect(text).toMatch(/^[\w-]+$/)
    expect(decodeSession(text, { logIds })).toEqual(told)
    expect(encodeSession(new Map(), { logIds })).toBe("")
    expect(decodeSession("", { logIds }).size).toBe(0)
  })

  it("is ignored by a recreated group, and rejected if malformed", () => {
    const text = encodeSession(told, { logIds })
    expect(decodeSession(text, { logIds: ["another"] }).size).toBe(0)
    for (const damaged of ["hello", text.slice(0, -4), `${text}AAAA`])
      expect(() => decodeSession(damaged, { logIds })).toThrow(TypeError)
  })

  it("can be passed between clients, and `converged()` resolves with a primary", async () => {
    @Replicated({ name: "test/Slip", version: 1, mode: primaryBackup({ replication: "synchronous" }) })
    class Slip {
      @Command()
      write(): void {}
    }
    await using group = await develop([Slip])
    await using first = await connect({ servers: group.servers })
    expect(first.session).toBe("")
    await first.actor(Slip, "a").write()
    await first.converged()
    await using second = await connect({ servers: group.servers, session: first.session })
    expect(second.session).toBe(first.session)
    await second.actor(Slip, "b").write()
    expect(second.session).not.toBe(first.session)
    await expect(connect({ servers: group.servers, session: "hello" })).rejects.toThrow(TypeError)
  })
})
