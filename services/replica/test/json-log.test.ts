import { Writable } from "node:stream"
import { describe, expect, it } from "vitest"
import { JsonLog } from "../src/json-log.ts"

/** A stream that applies backpressure until `read()` is called. */
class Reader extends Writable {
  readonly lines: Array<Record<string, unknown>> = []
  #isReading = false
  #taken: (() => void) | undefined

  override _write(chunk: Buffer, _: string, done: () => void): void {
    if (chunk.length > 0) this.lines.push(JSON.parse(chunk.toString()) as Record<string, unknown>)
    if (this.#isReading) done()
    else this.#taken = done
  }

  read(): void {
    this.#isReading = true
    this.#taken?.()
  }
}

describe("JsonLog", () => {
  it("buffers one megabyte for a stalled reader, and later reports the number of lost lines", async () => {
    const reader = new Reader()
    const log = new JsonLog(reader)
    for (let i = 0; i < 3000; i++) log.write({ event: "said", i, text: "x".repeat(1000) })
    expect(reader.writableLength).toBeLessThan(1.1 * 1024 ** 2)
    reader.read()
    await log.flush()
    await log.flush() // flushes the `lines-lost` line
    const told = reader.lines.filter(({ event }) => event === "said").length
    expect(told).toBeGreaterThan(900)
    expect(reader.lines.at(-1)).toMatchObject({ event: "lines-lost", lines: 3000 - told })
  })

  it("writes a bigint as text", () => {
    const reader = new Reader()
    new JsonLog(reader).write({ event: "overwritten", value: { cents: 5n } })
    expect(reader.lines).toMatchObject([{ value: { cents: "5" } }])
  })

  it("stops waiting for a stalled reader at the flush timeout", async () => {
    const reader = new Reader()
    const log = new JsonLog(reader)
    log.write({ event: "drained" })
    await log.flush(10)
    expect(reader.writableLength).toBeGreaterThan(0)
  })
})
