import { spawnSync } from "node:child_process"
import { type ActorClass, lastWriteWins, multiMaster, Query, Replicated, stateMachine } from "lockstep"
import { describe, expect, it } from "vitest"
import { stringify } from "yaml"
import { natsPermissionsOf } from "../src/keys/permissions.ts"
import { type Manifest, manifestOfGroup } from "../src/manifest/manifest.ts"
import { readManifest } from "../src/manifest/read.ts"
import { findProjectGaps, projectOf } from "../src/project/project.ts"
import { rolloutScript } from "../src/render/compose-rollout.ts"
import { backupManifestFile } from "../src/render/credentials.ts"
import { containerEnvironment } from "../src/render/image.ts"
import { Project } from "./program.ts"

@Replicated({ name: "Account", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Account {
  @Query()
  balance(): number {
    return 0
  }
}

@Replicated({ name: "Cart", version: 1, group: "carts", mode: multiMaster({ conflicts: lastWriteWins() }) })
class Cart {
  @Query()
  size(): number {
    return 0
  }
}

/** Returns one machine for each letter, which is its zone. */
const machines = (zones: string, more: object = {}) =>
  Array.from(zones, (zone, i) => ({ name: `m${i}`, host: `m${i}.example`, zone, ...more }))
const namesOf = ({ replicas }: Manifest): string => replicas.map(({ name }) => name).join(" ")

function read(text: string): Manifest {
  using project = new Project({ "lockstep.yaml": text })
  return readManifest(project.path("lockstep.yaml"))
}

function load(changes: object = {}, actors: ReadonlyArray<ActorClass> = [Account, Cart]): Manifest {
  const pool = {
    voters: 3,
    log: { servers: machines("abc") },
    replicas: machines("abc", { workers: 2, healthPort: 8000 }),
  }
  const text = stringify({ group: "bank", actors: "actors.js", tls: { ca: "ca.pem" }, ...pool, ...changes })
  const project = projectOf(read(text), actors)
  const gaps = findProjectGaps(project)
  if (gaps.length > 0) throw new Error(gaps.join("\n"))
  return project.manifest
}

describe("workers", () => {
  it("are replicas on the same host, with the next health ports", () => {
    expect(namesOf(load())).toBe("m0 m0-1 m1 m1-1 m2 m2-1")
    expect(load().replicas[3]).toMatchObject({ host: "m1.example", zone: "b", healthPort: 8001 })
  })

  it("belong to the placed groups that list their replica, and to no other", () => {
    const manifest = load({
      replicas: machines("abcd", { workers: 2 }),
      groups: { bank: { replicas: ["m1", "m2", "m3"] } },
    })
    expect(namesOf(manifestOfGroup(manifest, "bank"))).toBe("m1 m1-1 m2 m2-1 m3 m3-1")
    expect(namesOf(manifestOfGroup(manifest, "carts"))).toBe("m0 m1 m2 m3")
    expect(manifestOfGroup(manifest, "carts").voters).toBeUndefined()
    expect(containerEnvironment(manifest, "m1-1")["LOCKSTEP_GROUPS"]).toBe("bank,bank-state-machine")
  })

  it("are the same in a rendered copy of the manifest", () => {
    const { text } = backupManifestFile(load(), "actors.js")
    expect(read(text).replicas).toEqual(load().replicas)
  })
})

describe("a pool", () => {
  it("may have several servers and replicas in each zone", () => {
    const changes = {
      log: { servers: machines("aabbc") },
      replicas: machines("abc".repeat(30), { workers: 8 }),
    }
    expect(load(changes, [Account]).replicas).toHaveLength(720)
  })

  it.each<[string, object]>([
    ["Account needs 3 voters for each partition, but the manifest sets 2", { voters: 2 }],
    ["4 voters need 4 different hosts", { voters: 4 }],
    ["one zone would hold 2 of a partition's 3 voters", { replicas: machines("aabb") }],
    ["zone a may hold 2 of the log's 3 copies", { log: { servers: machines("aaabbb") } }],
    ["zone a holds 2 of the 4 servers", { log: { servers: machines("aabc") } }],
    ["only the first worker of m0 would have work", { voters: undefined }],
    ["group carts cannot have voters", { groups: { carts: { voters: 3 } } }],
    ["group carts has 66 replicas", { replicas: machines("abc".repeat(22)) }],
    ["1025 workers in all; the maximum is 1024", { replicas: machines("abcde", { workers: 205 }) }],
    ["workers must be a whole number from 1", { replicas: machines("abc", { workers: 0 }) }],
    ["healthPort must be at most 65534", { replicas: machines("abc", { workers: 2, healthPort: 65_535 }) }],
    ["port 4222 is used twice", { replicas: machines("abc", { workers: 2, healthPort: 4221 }) }],
    [
      "M0-1 is also the name of a worker of m0",
      { replicas: [...machines("abc", { workers: 2 }), { name: "M0-1", host: "x" }] },
    ],
  ])("is refused with: %s", (message, changes) => {
    expect(() => load(changes)).toThrow(message)
  })
})

describe("the permissions of a replica", () => {
  it("do not grow with the partitions of a placed group", () => {
    const [few, many] = [1, 256].map((partitions) =>
      natsPermissionsOf(load({ partitions })).get("replica-m0-1"),
    )
    expect(many?.publish).toContain("$JS.API.CONSUMER.CREATE.*.*")
    expect(many).toEqual(few)
  })

  it.each<[string, object]>([
    ["no group is placed", { voters: undefined, replicas: machines("abc") }],
    ["the account may be shared", { existingCluster: { account: "APPS" } }],
    [
      "a group excludes its host",
      { replicas: machines("abcd"), groups: { carts: { replicas: ["m1", "m2", "m3"] } } },
    ],
  ])("name each log if %s", (_, changes) => {
    const subjects = natsPermissionsOf(load(changes)).get("replica-m0")?.publish
    expect(subjects).toContain("$JS.API.CONSUMER.CREATE.LOG_bank_0.*")
    expect(subjects).not.toContain("$JS.API.CONSUMER.CREATE.*.*")
  })
})

describe("the Compose rollout of a placed group", () => {
  it.each([
    ["drains a removed worker before it revokes the key", "replica-a", 0, "apply --remove-orphans HUP"],
    ["keeps a worker that could not be drained", "replica-a", 4, "apply"],
    ["refuses to add and remove at once", "replica-a replica-b", 3, ""],
    ["drains nothing when workers are added", "replica-a replica-a-1 replica-a-2", 0, "HUP"],
  ])("%s", (_, services, code, actions) => {
    const docker = `docker() {
      case "$*" in
      "compose ps -aq"*) ;;
      "compose ps"*) printf '%s\\n' server-n0 replica-a replica-a-1 ;;
      *apply) echo apply; return ${code} ;;
      *) echo "$*" ;;
      esac
    }\n`
    const { text } = rolloutScript(load(), ["server-n0", ...services.split(" ")], "image")
    const { status, stdout } = spawnSync("sh", ["-c", docker + text], { encoding: "utf8" })
    expect([status, stdout.match(/apply|--remove-orphans|HUP/g)?.join(" ") ?? ""]).toEqual([code, actions])
  })
})

it("a manifest's partitions must fit the scopes of transactions", () => {
  @Replicated({ name: "Shop", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
  class Shop {
    @Query({ transaction: "tag" })
    audit(): void {}
  }
  expect(() => load({ partitions: 4 }, [Shop])).toThrow(
    /group bank has 4 partitions and hosts Shop\.audit.*tags: true/,
  )
  expect(load({ partitions: 4, tags: true }, [Shop]).partitions).toBe(4)
})
