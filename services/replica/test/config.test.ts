import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { afterAll, describe } from "vitest"
import { readConfig, WrongSetting } from "../src/config.ts"

const folder = mkdtempSync(join(tmpdir(), "lockstep-config-"))
afterAll(() => rmSync(folder, { recursive: true }))

const required = {
  LOCKSTEP_SERVERS: "nats://127.0.0.1:4222",
  LOCKSTEP_REPLICA: "r0",
  LOCKSTEP_MODULE: "actors.js",
}

/** Writes a config file, and returns the environment that points to it. */
function file(content: unknown): Record<string, string> {
  const path = join(folder, `${Math.random()}.json`)
  const isRaw = typeof content === "string" || Buffer.isBuffer(content)
  writeFileSync(path, isRaw ? content : JSON.stringify(content))
  return { LOCKSTEP_CONFIG: path }
}

/** Returns the message of the expected `WrongSetting` error. */
function refusal(env: Record<string, string>): Effect.Effect<string, unknown> {
  return Effect.flip(readConfig(env)).pipe(
    Effect.map((error) => {
      expect(error).toBeInstanceOf(WrongSetting)
      return error.message
    }),
  )
}

describe("the settings", () => {
  it.effect("have defaults, except for servers, replica and module", () =>
    Effect.gen(function* () {
      expect(yield* readConfig(required)).toEqual({
        servers: ["nats://127.0.0.1:4222"],
        group: "main",
        replica: "r0",
        standby: false,
        module: "actors.js",
        healthHost: "127.0.0.1",
        healthPort: 0,
        accept: [],
      })
    }),
  )

  it.effect("come from the environment", () =>
    Effect.gen(function* () {
      const config = yield* readConfig({
        ...required,
        LOCKSTEP_SERVERS: "nats://a:4222, nats://b:4222",
        LOCKSTEP_GROUP: "bank",
        LOCKSTEP_HEALTH_HOST: "0.0.0.0",
        LOCKSTEP_HEALTH_PORT: "8080",
        LOCKSTEP_STANDBY: "true",
        LOCKSTEP_CREATE_COPIES: "3",
        LOCKSTEP_CREATE_REPLICAS: "r0, r1,r2",
        LOCKSTEP_CREATE_PARTITIONS: "4",
        LOCKSTEP_ACCEPT: "sync-interval, single-copy-log",
        LOCKSTEP_DETERMINISM: "checked",
        LOCKSTEP_TRACE_KEYS: "true",
        LOCKSTEP_USER: "r0",
        LOCKSTEP_PASSWORD: "a, b",
      })
      expect(config).toEqual({
        servers: ["nats://a:4222", "nats://b:4222"],
        group: "bank",
        replica: "r0",
        standby: true,
        module: "actors.js",
        healthHost: "0.0.0.0",
        healthPort: 8080,
        createReplicas: ["r0", "r1", "r2"],
        createCopies: 3,
        createPartitions: 4,
        accept: ["sync-interval", "single-copy-log"],
        determinism: "checked",
        traceKeys: true,
        user: "r0",
        password: "a, b",
      })
    }),
  )

  it.effect("come from the file in camel case, and the environment takes precedence", () =>
    Effect.gen(function* () {
      const settings = {
        servers: ["nats://a:4222", "nats://b:4222"],
        group: "bank",
        replica: "r0",
        module: "actors.js",
        healthPort: 8080,
        standby: true,
        createReplicas: ["r0", "r1", "r2"],
        createPartitions: 2,
        accept: "single-copy-log",
      }
      const env = { ...file(settings), LOCKSTEP_REPLICA: "r1", LOCKSTEP_HEALTH_PORT: "9090" }
      expect(yield* readConfig(env)).toMatchObject({
        ...settings,
        replica: "r1",
        healthPort: 9090,
        accept: ["single-copy-log"],
      })
    }),
  )

  const text = JSON.stringify({ password: "grün €" })
  const littleEndian = (characters: string): Buffer => Buffer.from(characters, "utf16le")
  it.effect.each<readonly [encoding: string, bytes: Buffer]>([
    ["UTF-8", Buffer.from(text)],
    ["UTF-8 with a BOM", Buffer.from(`\uFEFF${text}`)],
    ["UTF-16 with a BOM", littleEndian(`\uFEFF${text}`)],
    ["UTF-16 without a BOM", littleEndian(text)],
    ["UTF-16 big-endian with a BOM", littleEndian(`\uFEFF${text}`).swap16()],
    ["UTF-16 big-endian without a BOM", littleEndian(text).swap16()],
  ])("come from a file in %s", ([, bytes]) =>
    Effect.gen(function* () {
      expect(yield* readConfig({ ...required, ...file(bytes) })).toMatchObject({ password: "grün €" })
    }),
  )

  it.effect("are treated as unset if empty", () =>
    Effect.gen(function* () {
      expect(yield* readConfig({ ...required, LOCKSTEP_GROUP: "", LOCKSTEP_CONFIG: "" })).toMatchObject({
        group: "main",
      })
    }),
  )
})

describe("a setting is rejected by name", () => {
  it.effect.each<readonly [name: string, meaning: string]>([
    ["LOCKSTEP_SERVERS", "a comma-separated list of NATS servers, such as nats://127.0.0.1:4222"],
    ["LOCKSTEP_REPLICA", "the name of this replica in its group"],
    [
      "LOCKSTEP_MODULE",
      "the path of a JavaScript module that exports `actors`, an array of decorated classes",
    ],
  ])("if it is missing: %s", ([name, meaning]) =>
    Effect.gen(function* () {
      expect(yield* refusal({ ...required, [name]: "" })).toBe(`${name} is not set. Expected ${meaning}`)
    }),
  )

  it.effect.each<readonly [name: string, given: string, wanted: RegExp]>([
    ["SERVERS", " , ", /Expected a comma-separated list of NATS servers/],
    ["HEALTH_PORT", "http", /Expected a port from 0 to 65535 for the health server/],
    ["HEALTH_PORT", "80.5", /0 to 65535/],
    ["HEALTH_PORT", "65536", /0 to 65535/],
    ["HEALTH_PORT", "-1", /0 to 65535/],
    ["CREATE_PARTITIONS", "many", /Expected an integer: the number of partitions/],
    ["CREATE_REPLICAS", "r0,,r2", /Expected a comma-separated list of replica names/],
    [
      "TRUNCATE_MARGIN_ENTRIES",
      "-1",
      /Expected a non-negative integer: when this replica deletes old log entries/,
    ],
    ["DETERMINISM", "yes", /Expected "guarded" or "checked": .* Use the same value on all replicas/],
    [
      "ACCEPT",
      "all",
      /Valid values: single-copy-log, sync-interval, unverified-sync-interval, old-server, other-engine, unverified-callers, removed-class-data, unrecorded-code$/,
    ],
    [
      "ACCEPT",
      "single-copy-log,sync",
      /Valid values: single-copy-log, sync-interval, unverified-sync-interval, old-server, other-engine, unverified-callers, removed-class-data, unrecorded-code$/,
    ],
  ])("if it is invalid: LOCKSTEP_%s=%s", ([name, given, wanted]) =>
    Effect.gen(function* () {
      const message = yield* refusal({ ...required, [`LOCKSTEP_${name}`]: given })
      expect(message).toContain(`LOCKSTEP_${name} has the invalid value ${JSON.stringify(given)}. Expected `)
      expect(message).toMatch(wanted)
    }),
  )

  it.effect.each<readonly [what: string, content: unknown, complaint: RegExp]>([
    [
      "invalid JSON",
      "servers: nats://a:4222",
      /\.json \(LOCKSTEP_CONFIG\) is not valid JSON: Unexpected token/,
    ],
    ["an array", ["nats://a:4222"], /must contain a JSON object of settings\.$/],
    [
      "an unknown setting",
      { healthport: 1 },
      /unknown setting "healthport"\. Valid settings: servers, group, /,
    ],
    [
      "a setting that is an object",
      { servers: { a: 1 } },
      /Setting servers in .* must be a string, a number, a boolean or an array/,
    ],
    ["an invalid value", { healthPort: -1 }, /^LOCKSTEP_HEALTH_PORT has the invalid value "-1"\. Expected/],
  ])("if the file holds %s", ([, content, complaint]) =>
    Effect.gen(function* () {
      expect(yield* refusal({ ...required, ...file(content) })).toMatch(complaint)
    }),
  )

  it.effect("if the file is in a legacy code page", () =>
    Effect.gen(function* () {
      const content = Buffer.from(JSON.stringify({ password: "grün" }), "latin1")
      const message = yield* refusal({ ...required, ...file(content) })
      expect(message).toMatch(/\.json \(LOCKSTEP_CONFIG\) is neither UTF-8 nor UTF-16\. Save it as/)
    }),
  )

  it.effect("if the variable is not valid UTF-8", () =>
    Effect.gen(function* () {
      const message = yield* refusal({ ...required, LOCKSTEP_PASSWORD: "gr\uFFFDn" })
      expect(message).toMatch(/^LOCKSTEP_PASSWORD is not valid UTF-8/)
    }),
  )

  it.effect("if the file does not exist", () =>
    Effect.gen(function* () {
      const message = yield* refusal({ ...required, LOCKSTEP_CONFIG: join(folder, "nowhere.json") })
      expect(message).toMatch(/Cannot read config file .*nowhere\.json \(LOCKSTEP_CONFIG\): ENOENT/)
    }),
  )
})
