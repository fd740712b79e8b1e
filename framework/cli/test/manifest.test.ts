import { Query, Replicated, stateMachine } from "lockstep"
import { describe, expect, it } from "vitest"
import { loadClasses, findFaultToleranceGaps } from "../src/project/classes.ts"
import { manifestOfGroup } from "../src/manifest/manifest.ts"
import { readManifest } from "../src/manifest/read.ts"
import { jsonSchema } from "../src/manifest/schema.ts"
import { Project } from "./program.ts"

const CLEAN = `group: bank
actors: dist/actors.js
partitions: 4
log:
  copies: 3
  maxBytes: 50GiB
  servers:
    - { name: n0, host: n0.example, zone: a }
    - { name: n1, host: n1.example, zone: b }
    - { name: n2, host: n2.example, zone: no }
replicas:
  - { name: r0, host: n0.example, zone: a }
  - { name: r1, host: n1.example, zone: b }
  - { name: r2, host: n2.example, zone: no }
callers: [shop, backoffice]
tls: { ca: ca.pem }
`

function read(text: string | Uint8Array) {
  using project = new Project({ "lockstep.yaml": text })
  return readManifest(project.path("lockstep.yaml"))
}

describe("a manifest", () => {
  it("is parsed, with defaults filled in", () => {
    const { partitions, log } = read(CLEAN)
    expect([partitions, log.maxBytes]).toEqual([4, 50 * 2 ** 30])
    expect(log.servers[2]).toEqual({
      name: "n2",
      host: "n2.example",
      zone: "no",
      port: 4222,
      routePort: 6222,
    })
  })

  it("gives each group its own voters and tags, or else the project's", () => {
    const manifest = read(`${CLEAN}voters: 3\ntags: true\ngroups: { shop: { voters: 2, tags: false } }`)
    expect(manifestOfGroup(manifest, "bank")).toMatchObject({ voters: 3, tags: true })
    expect(manifestOfGroup(manifest, "shop")).toMatchObject({ voters: 2, tags: false })
    expect(manifestOfGroup(read(CLEAN), "bank")).toMatchObject({ voters: undefined, tags: false })
  })

  it.each(
    Object.entries({
      "a byte-order mark and CRLF": `\uFEFF${CLEAN.replaceAll("\n", "\r\n")}`,
      "UTF-16": Buffer.from(`\uFEFF${CLEAN}`, "utf16le"),
      "other letter case": CLEAN.replace("maxBytes", "MAX_BYTES").replaceAll("host: n", "Host: N"),
      "a tab after a colon": CLEAN.replace(": 4", ":\t4"),
      "a quoted number": CLEAN.replace("4", '"4"'),
      "50G": CLEAN.replace("50GiB", "50G"),
      "50 gb": CLEAN.replace("50GiB", "50 gb"),
    }),
  )("is parsed identically with %s", (_, text) => {
    expect(read(text)).toEqual({ ...read(CLEAN), folder: expect.any(String), placeOf: expect.any(Function) })
  })

  it.each([
    ["  copies", "\tcopies", "5:1: Tabs are not allowed"],
    ["partitions: 4", "partitions: yes", "3:13: partitions must be a whole number"],
    ["{ ca: ca.pem }", "yes", "16:6: tls must be a map"],
    ["50GiB", "50", "6:13: log.maxBytes must be a size"],
    ["copies", "copys", '5:3: unknown setting "copys"; expected one of copies'],
    ["partitions: 4", "Group: b", "3:1: group is set twice"],
    ["name: r1, ", "", "13:5: replicas.1.name is missing"],
    ["name: r1", "name: R0", "12:3: two replicas are named r0"],
    ["n1.example", "n0.example", "8:5: n0.example port 4222 is used twice"],
    ["group", "```yaml\ngroup", "1:1: remove the Markdown fence"],
    ["copies: 3", "copies: 2", "5:11: log.copies must be 1, 3 or 5"],
    ["copies: 3", "copies: 5", "5:11: 5 copies need 5 servers"],
    ["tls: { ca: ca.pem }", "", "8:25: a server on a non-loopback address needs TLS"],
  ])("is rejected with line and column if %j is replaced by %j", (right, wrong, expected) => {
    expect(() => read(CLEAN.replace(right, wrong))).toThrow(`lockstep.yaml:${expected}`)
  })

  it("is rejected in a legacy code page, or if its module is missing", async () => {
    expect(() => read(Buffer.from(`${CLEAN}data: /bücher`, "latin1"))).toThrow("save the file as UTF-8")
    await expect(loadClasses(read(CLEAN))).rejects.toThrow("2:9: dist/actors.js cannot be loaded")
  })

  it("has a JSON Schema", () => {
    expect(jsonSchema()).toMatchObject({
      required: ["group", "actors", "log", "replicas"],
      properties: { partitions: { type: "integer" } },
    })
  })
})

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Account", version: 1, mode })
class Account {
  @Query()
  balance(): number {
    return 0
  }
}

describe("the fault tolerance of a class", () => {
  it.each([
    ["", "", []],
    [/ {2}- \{ name: r2.*\n/, "", ["Account needs 3 replicas, but the manifest lists 2"]],
    [/zone: b/g, "zone: A", ["zone a holds 2 replicas", "zone a may hold 2 of the log's 3 copies"]],
    [
      "copies: 3",
      "copies: 1",
      [
        "needs 3 log copies for the fault tolerance that its replication mode declares, but the manifest specifies 1",
      ],
    ],
  ])("is checked against a manifest in which %s is replaced by %j", (right, wrong, expected) => {
    const found = findFaultToleranceGaps(read(CLEAN.replace(right, wrong)), { actors: [Account], mode })
    expect(found).toEqual(expected.map((text) => expect.stringContaining(text)))
  })
})
