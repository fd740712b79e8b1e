import { asBuffer, ByteReader, ByteWriter, ClientId, Malformed, unlessMalformed } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { wellFormed } from "./text.ts"
import { runs } from "./runs.ts"

/** A value with the functions that write and read it. */
const item = fc.oneof(
  fc.nat(255).map((v) => ({ v, write: (w: ByteWriter) => w.byte(v), read: (r: ByteReader) => r.byte() })),
  fc.maxSafeNat().map((v) => ({
    v,
    write: (w: ByteWriter) => w.varint(v),
    read: (r: ByteReader) => r.varint(),
  })),
  fc.double().map((v) => ({
    v,
    write: (w: ByteWriter) => w.float64(v),
    read: (r: ByteReader) => r.float64(),
  })),
  fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }).map((v) => ({
    v,
    write: (w: ByteWriter) => w.uint64(v),
    read: (r: ByteReader) => r.uint64(),
  })),
  fc.maxSafeNat().map((v) => ({
    v,
    write: (w: ByteWriter) => w.natural64(v),
    read: (r: ByteReader) => Number(r.uint64()),
  })),
  wellFormed.map((v) => ({
    v,
    write: (w: ByteWriter) => w.string(v),
    read: (r: ByteReader) => r.string(),
  })),
  wellFormed.map((v) => ({
    v,
    write: (w: ByteWriter) => w.string(v),
    read: (r: ByteReader) => {
      r.enableStringSlicing()
      return r.string()
    },
  })),
  fc.string({ maxLength: 80 }).map((v) => ({
    v,
    write: (w: ByteWriter) => w.ascii(v),
    read: (r: ByteReader) => r.ascii(v.length),
  })),
  fc.uint8Array({ maxLength: 80 }).map((v) => ({
    v,
    write: (w: ByteWriter) => w.bytes(v),
    read: (r: ByteReader) => Uint8Array.from(r.bytes()),
  })),
  fc.uint8Array({ maxLength: 80 }).map((v) => ({
    v,
    write: (w: ByteWriter) => w.raw(v),
    read: (r: ByteReader) => Uint8Array.from(r.raw(v.length)),
  })),
)

describe("ByteWriter output", () => {
  it("is read back by a ByteReader in order, to the last byte", async () => {
    const law = fc.property(fc.array(item), fc.constantFrom(1, 7, 4096), (items, capacityBytes) => {
      const writer = new ByteWriter(capacityBytes)
      for (const { write } of items) write(writer)
      const reader = new ByteReader(writer.take())
      expect(items.map(({ read }) => read(reader))).toEqual(items.map(({ v }) => v))
      expect(reader.remaining).toBe(0)
      reader.end()
    })
    await fc.assert(law, { numRuns: runs(500) })
  })

  it("is readable at an offset in a larger buffer, but not past its end", async () => {
    const law = fc.property(fc.uint8Array(), fc.uint8Array(), fc.uint8Array(), (before, bytes, after) => {
      const all = Uint8Array.from([...before, ...bytes, ...after])
      const view = all.subarray(before.length, before.length + bytes.length)
      expect(asBuffer(view)).toEqual(Buffer.from(bytes))
      const reader = new ByteReader(view)
      expect([...reader.raw(bytes.length)]).toEqual([...bytes])
      expect(() => reader.byte()).toThrow(/end too early/)
      expect(() => reader.raw(1)).toThrow(/end too early/)
    })
    await fc.assert(law)
  })

  it("survives later writes after take(), but not after view()", () => {
    const writer = new ByteWriter(8)
    writer.string("abc")
    const [taken, view] = [writer.take(), writer.view()]
    writer.reset()
    writer.string("xyz")
    expect([taken.toString(), view.toString()]).toEqual(["\u0003abc", "\u0003xyz"])
  })

  it("can be truncated to an earlier length", () => {
    const writer = new ByteWriter(2)
    writer.ascii("keep")
    const { length } = writer
    writer.bytes(new Uint8Array(100))
    writer.truncate(length)
    writer.ascii("!")
    expect(writer.take().toString()).toBe("keep!")
  })
})

describe("a varint", () => {
  it.for([
    [0, "00"],
    [127, "7f"],
    [128, "8001"],
    [2 ** 28, "8080808001"],
    [2 ** 31, "8080808008"],
    [2 ** 49, "8080808080808001"],
    [2 ** 53 - 1, "ffffffffffffff0f"],
  ] as const)("uses the fewest bytes: %i is %s", ([value, hex]) => {
    const writer = new ByteWriter()
    writer.varint(value)
    expect(writer.take().toString("hex")).toBe(hex)
    expect(new ByteReader(Buffer.from(hex, "hex")).varint()).toBe(value)
  })

  it.for(["", "80", "8000", "ffffffffffffff10", "ffffffffffffff8001", "80808080808080808001"])(
    "is malformed if it is overlong, too large or truncated: %s",
    (hex) => {
      expect(() => new ByteReader(Buffer.from(hex, "hex")).varint()).toThrow(Malformed)
    },
  )
})

describe("a ByteReader", () => {
  const reads: ReadonlyArray<(reader: ByteReader) => unknown> = [
    (reader) => reader.byte(),
    (reader) => reader.varint(),
    (reader) => reader.count(),
    (reader) => reader.float64(),
    (reader) => reader.uint64(),
    (reader) => reader.bytes(),
    (reader) => reader.string(),
    (reader) => reader.ascii(3),
    (reader) => reader.skip(2),
    (reader) => reader.name(ClientId),
  ]

  it("never reads past the end and throws only Malformed, for any bytes", async () => {
    const steps = fc.array(fc.nat(reads.length - 1), { minLength: 1, maxLength: 8 })
    const law = fc.property(fc.uint8Array({ maxLength: 32 }), steps, (bytes, which) => {
      const reader = new ByteReader(bytes)
      for (const step of which) {
        unlessMalformed(() => reads[step]?.(reader))
        expect(reader.position + reader.remaining).toBe(bytes.length)
        expect(reader.remaining).toBeGreaterThanOrEqual(0)
      }
    })
    await fc.assert(law, { numRuns: runs(2000) })
  })

  it("writes the same string with and without spare room, where its length needs another byte", () => {
    const lengths = [42, 43, 63, 64, 127, 128, 5461, 5462, 8192, 16_383, 16_384]
    for (const text of lengths.flatMap((length) => ["a", "é", "€", "🙂"].map((one) => one.repeat(length)))) {
      const [tight, roomy] = [new ByteWriter(1), new ByteWriter(1 << 17)]
      tight.bytes(Buffer.from(text))
      roomy.string(text)
      expect(roomy.view().equals(tight.view())).toBe(true)
    }
  })

  it("accepts a string only if it re-encodes to the same bytes", async () => {
    const law = fc.property(fc.uint8Array({ maxLength: 6 }), (bytes) => {
      const written = Buffer.from([bytes.length, ...bytes])
      const text = unlessMalformed(() => new ByteReader(written).string())
      const writer = new ByteWriter()
      if (text !== undefined) writer.string(text)
      return text === undefined || writer.take().equals(written)
    })
    await fc.assert(law, { numRuns: runs(2000) })
  })

  it("gets the first non-ASCII character as two UTF-8 bytes", () => {
    const writer = new ByteWriter()
    writer.string("\u0080")
    expect(writer.view().toString("hex")).toBe("02c280")
  })

  it("rejects a count larger than the remaining bytes", () => {
    expect(new ByteReader(Uint8Array.of(2, 0, 0)).count()).toBe(2)
    expect(() => new ByteReader(Uint8Array.of(3, 0, 0)).count()).toThrow(/larger than the bytes that follow/)
  })

  it("quotes an invalid name in its error", () => {
    const reader = new ByteReader(Buffer.from("\u0003a.b"))
    expect(() => reader.name(ClientId)).toThrow(/^"a\.b" is not a valid ClientId$/)
  })

  it("reports the number of trailing bytes", () => {
    const reader = new ByteReader(new Uint8Array(5))
    reader.skip(3)
    expect(() => reader.end()).toThrow(/^2 bytes follow the end$/)
  })
})
