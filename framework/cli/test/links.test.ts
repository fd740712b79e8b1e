import { type ActorClass, primaryBackup, Query, Replicated, stateMachine } from "lockstep"
import { describe, expect, it } from "vitest"
import { generateMissingKeys } from "../src/keys/keys.ts"
import { natsPermissionsOf } from "../src/keys/permissions.ts"
import { linkedGroupsOf, messagingLimitsOf } from "../src/manifest/links.ts"
import { manifestOfGroup } from "../src/manifest/manifest.ts"
import { projectOf } from "../src/project/project.ts"
import { readManifest } from "../src/manifest/read.ts"
import { operatorFiles, truncationFiles } from "../src/render/credentials.ts"
import { Project } from "./program.ts"

const BASE = `group: shop
actors: actors.js
log: { copies: 1, servers: [{ name: n0, host: localhost }] }
replicas: [{ name: r0, host: localhost }, { name: r1, host: localhost }]
callers: [web]
`

function actor(name: string, options: Partial<Parameters<typeof Replicated>[0]>): ActorClass {
  const mode = stateMachine({ faults: 1, faultModel: "crash" })
  @Replicated({ name, version: 1, mode, messaging: true, ...options })
  class Actor {
    @Query()
    read(): number {
      return 0
    }
  }
  return Actor
}

const ACTORS = [
  actor("Order", {}),
  actor("Payment", { mode: primaryBackup({ replication: "synchronous" }) }),
  actor("Wallet", { group: "bank" }),
  actor("Mailer", { group: "post" }),
  actor("Page", { group: "site", messaging: false }),
]

function load(text: string) {
  using project = new Project({ "lockstep.yaml": BASE + text })
  return projectOf(readManifest(project.path("lockstep.yaml")), ACTORS).manifest
}

describe("the links of a manifest", () => {
  it.each(["[[shop, bank]]", "[shop, bank]", "\n  - [bank, shop]\n  - [shop, bank]"])(
    "join every group that was split from the default group, if written as %j",
    (links) => {
      const split = ["shop", "shop-primary-backup", "shop-state-machine"]
      expect(linkedGroupsOf(load(`links: ${links}`), "bank")).toEqual(split)
    },
  )

  it("need no entry for the groups that were split by mode, and are not transitive", () => {
    expect(linkedGroupsOf(load("links:"), "shop")).toEqual(["shop-primary-backup", "shop-state-machine"])
    expect(linkedGroupsOf(load("links: [[shop, bank], [bank, post]]"), "post")).toEqual(["bank"])
  })

  it.each([
    ["links: [[shop, bnak]]", "6:16: no class belongs to group bnak; expected one of shop, bank, post, site"],
    ["links: [[shop, site]]", "6:16: group site cannot be linked, because none of its classes has"],
    ["links: [[shop, shop]]", "6:9: links.0 must list two or more different groups"],
    ["links: [[shop bank]]", "6:10: links.0.0 must be a group's name: separate the names with commas"],
    ["links: { shop: bank }", "6:8: links must be a list of linked groups, such as [[shop, bank]]"],
    ["messaging: { eventRetentionMs: 7 }", "6:32: messaging.eventRetentionMs must be a duration"],
    ["messaging: { hop: 5 }", '6:14: unknown setting "hop"; expected one of classBacklogBytes'],
    ["messaging: true", "6:12: messaging must be a map of settings"],
  ])("are rejected with line and column in %j", (text, expected) => {
    expect(() => load(text)).toThrow(`lockstep.yaml:${expected}`)
  })

  it.each(["", "links: [shop, bank]\nmessaging: { eventRetentionMs: 2 days }"])(
    "stay the same in the manifest that is rendered from %j, and are left out of the truncation service's",
    async (text) => {
      using project = new Project({ "lockstep.yaml": BASE + text })
      const actors = text === "" ? ACTORS.slice(2) : ACTORS
      const { manifest } = projectOf(readManifest(project.path("lockstep.yaml")), actors)
      await generateMissingKeys(manifest)
      const [operator, truncation] = [operatorFiles, truncationFiles].map(
        (files) => files(manifest, "a.js")[0]?.text,
      )
      project.write("truncation.yaml", truncation ?? "")
      expect(
        projectOf(readManifest(project.path("truncation.yaml")), ACTORS.slice(2)).manifest.links,
      ).toEqual([])
      project.write("rendered.yaml", operator ?? "")
      const rendered = projectOf(readManifest(project.path("rendered.yaml")), actors).manifest
      expect(linkedGroupsOf(rendered, "bank")).toEqual(linkedGroupsOf(manifest, "bank"))
      expect(rendered.messaging).toEqual(manifest.messaging)
    },
  )

  it("let a replica publish only under its own group and name, and read only its own groups' channels", () => {
    const manifest = load("links: [[bank, post]]\ngroups: { bank: { replicas: [r1] } }")
    const channelsOf = (holder: "replica-r0" | "replica-r1" | "caller-web" | "operator") => {
      const { publish = [], subscribe = [] } = natsPermissionsOf(manifest).get(holder) ?? {}
      return [publish, subscribe].map((all) => all.filter((one) => /^channel\..*(bank|post)/.test(one)))
    }
    expect(channelsOf("replica-r0")).toEqual([
      ["channel.post.*.post.*.r0", "channel.bank.*.post.*.r0"],
      ["channel.post.*.*.*.*"],
    ])
    expect(channelsOf("replica-r1")[0]).toContain("channel.post.*.bank.*.r1")
    expect([channelsOf("caller-web"), channelsOf("operator")].flat(2)).toEqual([])
  })
})

it("a group's messaging limits combine its own, the project's and the defaults", () => {
  const manifest = load(`messaging: { event_retention_ms: 30 days, hops: 50, classBacklogBytes: 1 GB }
groups: { bank: { messaging: { Hops: 10 } } }`)
  expect(messagingLimitsOf(manifestOfGroup(manifest, "bank"))).toMatchObject({
    eventRetentionMs: 30 * 86_400_000,
    classBacklogBytes: 2 ** 30,
    hops: 10,
    perEntry: 1000,
  })
  expect(messagingLimitsOf(load("messaging:"))?.hops).toBe(1000)
  expect(messagingLimitsOf(load(""))).toBeUndefined()
})
