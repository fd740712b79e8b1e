import { initialRoster, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { DescriptionAgreement, electoratesOf } from "../../src/dynamic/agreement.ts"

const replicas = ["r0", "r1", "r2"].map(ReplicaId)
const mode = { kind: "state-machine", quorum: 2, rules: {}, reads: [] }

/** A class at a version. With `details`, as a release with schemas describes it. */
function classOf(version: number, details?: string, name = "A"): object {
  return {
    name,
    version,
    mode,
    methods: [{ name: "m", kind: "command", isAsynchronous: false, ...(details && { result: { details } }) }],
  }
}

/** Returns a function that takes each replica's latest word, and returns the classes that are then believed. */
function readerOf(kind: string | undefined) {
  const agreement = new DescriptionAgreement()
  const group = {
    replicas,
    rosters: [initialRoster(replicas)],
    ...(kind && { createdFor: { mode: kind, settings: "", classes: [] } }),
  }
  return (...words: ReadonlyArray<ReadonlyArray<object> | "absent" | "silent">) => {
    for (const [i, classes] of words.entries())
      if (classes === "absent") agreement.markAbsent(ReplicaId(`r${i}`))
      else if (classes !== "silent")
        agreement.state(ReplicaId(`r${i}`), Buffer.from(JSON.stringify({ format: 1, classes })))
    for (const electorate of electoratesOf(group)) agreement.decide(electorate)
    return agreement.classes
  }
}

const [v1, v2] = [[classOf(1, "one")], [classOf(2, "two")]]

describe.each(["state-machine", undefined])("in a group that was created for %s", (kind) => {
  it("one replica cannot add, change or remove a class", () => {
    expect(readerOf(kind)([classOf(1, "lie"), classOf(1, "lie", "B")], v1, v1)).toEqual(v1)
    expect(readerOf(kind)([], v1, v1)).toEqual(v1)
  })

  it("one replica is not believed, even if it is the only one that runs", () => {
    expect(readerOf(kind)(v1, "absent", "absent")).toEqual([])
    expect(readerOf(kind)([...v1, ...v1], "silent", "silent")).toEqual([])
  })

  it("one replica cannot take the schemas away while another is slow, or after they are known", () => {
    const read = readerOf(kind)
    expect(read([classOf(1)], v1, "silent")).toEqual([])
    expect(read("silent", "silent", v1)).toEqual(v1)
    expect(read("silent", "silent", "absent")).toEqual(v1)
  })

  it("a rolling upgrade keeps the old description until the new one has a quorum", () => {
    const read = readerOf(kind)
    const [first] = read(v1, v1, v1)
    expect(read(v2, "absent", v1)[0]).toBe(first)
    expect(read(v2, v2, v1)).toEqual(v2)
    expect(read([], [], v2)).toEqual([])
  })
})

it("in a mode that tolerates no lies, one replica suffices, and a stopped one no longer counts", () => {
  const read = readerOf("multi-master")
  expect(read(v1, "silent", "silent")).toEqual(v1)
  expect(read("silent", v2, "silent")).toEqual(v1)
  expect(read("absent", "silent", "silent")).toEqual(v2)
})
