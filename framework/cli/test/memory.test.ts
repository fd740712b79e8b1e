import { type ActorClass, primaryBackup, Query, Replicated, Workflow, type WorkflowContext } from "lockstep"
import { describe, expect, it } from "vitest"
import { stringify } from "yaml"
import { messagingLimitsOf } from "../src/manifest/links.ts"
import { manifestOfGroup } from "../src/manifest/manifest.ts"
import { findShortage } from "../src/manifest/memory.ts"
import { readManifest } from "../src/manifest/read.ts"
import { findProjectGaps, projectOf } from "../src/project/project.ts"
import { Project } from "./program.ts"

const MIB = 1024 * 1024

function actor(name: string, options: object = {}): ActorClass {
  @Replicated({ name, messaging: true, ...options })
  class Actor {
    @Query()
    read(): number {
      return 0
    }
  }
  return Actor
}

@Replicated({ name: "Trip", messaging: true })
class Trip {
  @Workflow()
  *book(context: WorkflowContext) {
    yield* context.sleep("1 day")
  }
}

const machines = (zones: string) =>
  Array.from(zones, (zone, i) => ({ name: `m${i}`, host: `m${i}.example`, zone }))

function load(changes: object, actors: ReadonlyArray<ActorClass> = [Trip]) {
  const base = {
    group: "shop",
    actors: "actors.js",
    tls: { ca: "ca.pem" },
    log: { servers: machines("abc") },
  }
  using folder = new Project({
    "lockstep.yaml": stringify({ ...base, replicas: machines("abc"), ...changes }),
  })
  const project = projectOf(readManifest(folder.path("lockstep.yaml")), actors)
  const limits = messagingLimitsOf(manifestOfGroup(project.manifest, "shop"))
  const sizes = limits && [limits.partitionBacklogBytes, limits.classBacklogBytes, limits.eventBytes]
  return { gaps: findProjectGaps(project), sizesMib: sizes?.map((bytes) => bytes / MIB) }
}

describe("the manifest's memory", () => {
  it.each([
    [{}, undefined],
    [{ memory: "4GiB" }, [256, 64, 64]],
    [{ memory: "512MiB" }, [32, 8, 8]],
    [{ memory: "64GiB", partitions: 8 }, [64, 16, 16]],
    [{ memory: "64GiB", partitions: 8, env: { NODE_OPTIONS: "--max-old-space-size=16000" } }, [256, 64, 64]],
    [{ memory: "4GiB", partitions: 4, voters: 3, replicas: machines("abcabc") }, [128, 32, 32]],
    [{ memory: "512MiB", messaging: { eventBytes: "64MiB" } }, [16, 4, 64]],
  ])("halves the omitted sizes until they fit: %j", (changes, sizesMib) => {
    expect(load(changes)).toEqual({ gaps: [], sizesMib })
  })

  it("counts each class of a project that is split by mode once", () => {
    const actors = [actor("Order"), actor("Payment", { mode: primaryBackup({ replication: "synchronous" }) })]
    expect(load({ memory: "5GiB" }, actors).sizesMib).toEqual([256, 64, 64])
  })

  it("refuses sizes that do not fit, and names the place, both figures and the remedy", () => {
    expect(load({ memory: "512MiB", messaging: { partitionBacklogBytes: "256MiB" } }).gaps).toEqual([
      expect.stringMatching(
        /lockstep.yaml:\d+:\d+: .* 897 MiB at replica m0 .* 256 MiB has room for 128 MiB: add memory/,
      ),
    ])
  })

  it("does not concern a project without messaging", () => {
    expect(load({ memory: "256MiB", partitions: 256 }, [actor("Page", { messaging: false })]).gaps).toEqual(
      [],
    )
  })

  it("adds up the groups of a replica, and passes one whose heap is unknown", () => {
    const limits = { partitionBacklogBytes: 4 * MIB, classBacklogBytes: MIB, eventBytes: MIB }
    const group = { actors: [actor("A"), actor("B")], limits, partitions: new Map([["r0", 2]]) }
    expect(findShortage([group], () => 48 * MIB)).toBeUndefined()
    expect(findShortage([group, group], () => 48 * MIB)).toMatch(/48 MiB at replica r0/)
    expect(findShortage([group, group], () => undefined)).toBeUndefined()
  })
})
