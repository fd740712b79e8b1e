import {
  appendFileSync,
  constants,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import * as fc from "fast-check"
import { afterAll, beforeEach, describe, expect, it } from "vitest"
import { files, fifty, openJournal, reopened, written } from "./open-journal.ts"
import { runs } from "../../../core/test/runs.ts"

const root = mkdtempSync(join(tmpdir(), "lockstep-journal-"))
afterAll(() => rmSync(root, { recursive: true, force: true }))

let folder = root
beforeEach(() => {
  folder = mkdtempSync(join(root, "case-"))
})

describe("a journal", () => {
  it("starts empty, and returns the written records after reopening", async () => {
    expect(await reopened(folder)).toEqual({ texts: [], cut: [] })
    await written(folder, 1, ["a", "", "c".repeat(100_000)])
    expect(await reopened(folder)).toEqual({ texts: ["a", "", "c".repeat(100_000)], cut: [] })
    expect(files(folder)).toEqual(["g-0-r0.1.journal"])
  })

  it("can start at any position, and continues there after reopening", async () => {
    await written(folder, 41, ["a", "b"])
    const { journal, put, settled, read } = openJournal(folder)
    expect(read()).toEqual(["a", "b"])
    put(43, "c")
    await settled()
    await journal.close()
    expect((await reopened(folder)).texts).toEqual(["a", "b", "c"])
  })

  it.runIf(
    // Only Linux exposes open flags; other systems sync explicitly after each write.
    process.platform === "linux",
  )("writes with O_DSYNC to a new, a reopened and a truncated file", async () => {
    const first = openJournal(folder)
    first.put(1, "a", "b")
    await first.settled()
    expect(syncing(folder)).toEqual([true])
    await first.journal.close()
    const { journal, put, settled } = openJournal(folder)
    put(3, "c")
    await settled()
    expect(syncing(folder)).toEqual([true])
    put(2, "d")
    await settled()
    put(3, "e")
    await settled()
    expect(syncing(folder)).toEqual([true])
    await journal.close()
  })

  it("groups concurrent writes into one sync, and reports the last write", async () => {
    const { journal, reported, put, settled } = openJournal(folder)
    put(1, "a")
    put(2, "b", "c")
    expect(reported.journaled).toEqual([])
    await settled()
    expect(reported.journaled).toEqual([2])
    put(4, "d")
    await Promise.resolve()
    await Promise.resolve()
    for (let position = 5; position < 50; position++) put(position, "e")
    await settled()
    expect(reported.journaled.length).toBeLessThanOrEqual(4)
    await journal.close()
    expect((await reopened(folder)).texts).toEqual([
      "a",
      "b",
      "c",
      "d",
      ...Array.from({ length: 45 }, () => "e"),
    ])
  })

  it("flushes pending writes on close", async () => {
    const { journal, put } = openJournal(folder)
    for (const [index, text] of fifty.entries()) put(index + 1, text)
    await journal.close()
    expect((await reopened(folder)).texts).toEqual(fifty)
  })

  it("rolls over to a new segment at the size limit, without losing records", async () => {
    await written(folder, 1, fifty, 200)
    expect(files(folder).length).toBeGreaterThan(4)
    expect(await reopened(folder)).toEqual({ texts: fifty, cut: [] })
  })

  it("ignores the journals of other replicas in the same folder", async () => {
    await written(folder, 1, ["a"])
    writeFileSync(join(folder, "g-0-r0-1.1.journal"), "of replica r0-1")
    writeFileSync(join(folder, "h-g-0-r0.1.journal"), "of group h-g")
    expect((await reopened(folder)).texts).toEqual(["a"])
    expect(files(folder)).toHaveLength(3)
  })
})

describe("overwriting a suffix", () => {
  it.each([
    ["within a file", 48],
    ["over several files", 7],
    ["from the first position of a file on", 10],
    ["from the beginning", 1],
  ])("%s removes all later records", async (_, from) => {
    await written(folder, 1, fifty, 200)
    const { journal, put, settled } = openJournal(folder, { segmentBytesMax: 200 })
    put(from, "other", "another")
    put(from + 2, "third")
    await settled()
    await journal.close()
    expect(await reopened(folder)).toEqual({
      texts: [...fifty.slice(0, from - 1), "other", "another", "third"],
      cut: [],
    })
  })

  it("with no records truncates the journal", async () => {
    await written(folder, 1, fifty, 200)
    const { journal, put, settled } = openJournal(folder)
    put(31)
    await settled()
    await journal.close()
    expect(await reopened(folder)).toEqual({ texts: fifty.slice(0, 30), cut: [] })
  })

  it("after a gap discards all earlier records", async () => {
    await written(folder, 1, fifty, 200)
    const { journal, put, settled } = openJournal(folder)
    put(60, "a", "b")
    await settled()
    await journal.close()
    expect((await reopened(folder)).texts).toEqual(["a", "b"])
  })

  it("does not resurrect old records that remain on disk", async () => {
    await written(folder, 1, ["one 1", "one 2", "one 3", "one 4"])
    const [file = ""] = files(folder).map((name) => join(folder, name))
    const old = readFileSync(file)
    const { journal, put, settled } = openJournal(folder)
    put(2, "two 2")
    await settled()
    await journal.close()
    // Restore the file's old length, with the old records at their old offsets.
    appendFileSync(file, old.subarray(statSync(file).size))
    const { texts, cut } = await reopened(folder)
    expect(texts).toEqual(["one 1", "two 2"])
    expect(cut).toMatchObject([{ position: 2 }])
  })

  it("applies any sequence of writes in order", async () => {
    const writes = fc.array(
      fc.record({ back: fc.nat({ max: 6 }), count: fc.nat({ max: 4 }), wait: fc.boolean() }),
      { maxLength: 25 },
    )
    await fc.assert(
      fc.property(writes, async (given) => {
        folder = mkdtempSync(join(root, "property-"))
        const { journal, reported, put, settled } = openJournal(folder, { segmentBytesMax: 90 })
        let model: Array<string> = []
        let last = 0
        for (const [number, { back, count, wait }] of given.entries()) {
          const from = Math.max(1, model.length + 1 - back)
          const texts = Array.from({ length: count }, (_, i) => `${number}/${i}`)
          model = [...model.slice(0, from - 1), ...texts]
          last = put(from, ...texts)
          if (wait) await settled()
        }
        await journal.close()
        expect(reported.journaled.at(-1) ?? 0).toBe(last)
        expect(reported.journaled).toEqual(reported.journaled.toSorted((a, b) => a - b))
        expect(await reopened(folder)).toEqual({ texts: model, cut: [] })
      }),
      { numRuns: runs(40) },
    )
  })
})

describe("a trimmed journal", () => {
  it("removes only whole files below the trim position", async () => {
    await written(folder, 1, fifty, 200)
    const { journal, put, settled } = openJournal(folder, { segmentBytesMax: 200 })
    journal.trim(30)
    put(51, "more")
    await settled()
    await journal.close()
    const { texts, cut } = await reopened(folder)
    expect(cut).toEqual([])
    expect(texts.at(-1)).toBe("more")
    const begin = 51 - (texts.length - 1)
    expect(begin).toBeLessThanOrEqual(30)
    expect(begin).toBeGreaterThan(20)
    expect(texts.slice(0, -1)).toEqual(fifty.slice(begin - 1))
  })

  it("accepts writes after a trim beyond its end", async () => {
    await written(folder, 1, fifty, 200)
    const { journal, put, settled } = openJournal(folder, { segmentBytesMax: 200 })
    journal.trim(1000)
    put(51, "more")
    await settled()
    await journal.close()
    expect((await reopened(folder)).texts.at(-1)).toBe("more")
    expect(files(folder).length).toBeLessThan(3)
  })
})

describe("a reset journal", () => {
  it("is empty at once and after reopening, and can restart at any position", async () => {
    await written(folder, 1, fifty, 200)
    const { journal, reported, put, settled, read } = openJournal(folder)
    journal.reset()
    expect(read()).toEqual([])
    expect((await reopened(folder)).texts).toEqual([])
    put(900, "new")
    await settled()
    await journal.close()
    expect(reported.cut).toEqual([])
    expect(await reopened(folder)).toEqual({ texts: ["new"], cut: [] })
    expect(files(folder)).toEqual(["g-0-r0.900.journal"])
  })

  it("drops queued writes, and does not report writes in flight", async () => {
    const { journal, reported, put, settled } = openJournal(folder)
    put(1, "old 1")
    await Promise.resolve()
    await Promise.resolve()
    put(2, "old 2")
    journal.reset()
    const write = put(1, "new")
    await settled()
    expect(reported.journaled).toEqual([write])
    await journal.close()
    expect((await reopened(folder)).texts).toEqual(["new"])
  })

  it("is empty even if the process dies before the files are deleted", async () => {
    await written(folder, 1, fifty, 200)
    const kept = files(folder).map((name) => [name, readFileSync(join(folder, name))] as const)
    const { journal } = openJournal(folder)
    journal.reset()
    const marker = readdirSync(folder).find((name) => name.endsWith("-reset")) ?? ""
    expect(marker).not.toBe("")
    await journal.close()
    for (const [name, bytes] of kept) writeFileSync(join(folder, name), bytes)
    writeFileSync(join(folder, marker), "")
    expect(await reopened(folder)).toEqual({ texts: [], cut: [] })
    expect(readdirSync(folder)).toEqual([])
  })
})

/** Returns, for each open file in the folder, whether it was opened with `O_DSYNC`. */
function syncing(folderOfFiles: string): ReadonlyArray<boolean> {
  return readdirSync("/proc/self/fd").flatMap((descriptor) => {
    try {
      if (!readlinkSync(`/proc/self/fd/${descriptor}`).startsWith(`${folderOfFiles}/`)) return []
      const [, flags = ""] =
        /^flags:\s+([0-7]+)$/m.exec(readFileSync(`/proc/self/fdinfo/${descriptor}`, "utf8")) ?? []
      return [(Number.parseInt(flags, 8) & constants.O_DSYNC) !== 0]
    } catch {
      return [] // closed in the meantime
    }
  })
}
