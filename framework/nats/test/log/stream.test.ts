import { Epoch, initialRoster, ReplicaId } from "@lockstep/core"
import {
  openConnection,
  readRosterFromStreamMetadata,
  readServerLogCopyStates,
  readStreamInfo,
  type Server,
  startServer,
  updateStream,
  writeRosterToStreamMetadata,
} from "@lockstep/nats"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { afterAll, beforeAll, expect, it } from "vitest"
import { addStream } from "../../src/log/stream.ts"
import { makeLog } from "../log.ts"

const JSZ = "$SYS.REQ.SERVER.PING.JSZ"
const CONFIG = `
jetstream { store_dir: $NATS_STORE }
system_account: SYS
no_auth_user: own
accounts {
  SYS { exports: [{ service: "${JSZ}", response_type: stream }] }
  OTHER { jetstream: enabled, users: [{ user: other, password: p }] }
  OWN {
    jetstream: enabled
    imports: [{ service: { account: SYS, subject: "${JSZ}" }, to: "lockstep.settings" }]
    users: [{ user: own, password: p }, { user: narrow, password: p, permissions: { publish: ["$JS.API.STREAM.>"] } }]
  }
}`
let server: Server
const loginAs = (user: string) => openConnection({ servers: server.url, name: user, user, password: "p" })

beforeAll(async () => {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-shared-"))
  writeFileSync(join(folder, "nats.conf"), CONFIG)
  server = await startServer({ configFile: join(folder, "nats.conf") })
  rmSync(folder, { recursive: true })
})
afterAll(() => server.stop())

it("asks the servers only for the streams of its own account", async () => {
  await using other = await loginAs("other")
  await addStream(other, { name: "FOREIGN" })
  await using log = await makeLog(server)
  let replies = ""
  log.connection.subscribe("_INBOX.>", (_, bytes) => (replies += Buffer.from(bytes).toString()))
  await readServerLogCopyStates(log.connection, { group: log.group, partitions: 1 })
  expect(replies).toContain("stream_detail")
  expect(replies).not.toContain("FOREIGN")
})

it("retries while a stream is offline", async () => {
  await using log = await makeLog(server)
  const answers = [
    { error: { code: 500, err_code: 10118, description: "stream is offline" } },
    await readStreamInfo(log.connection, log.stream),
  ]
  log.connection.nats.subscribe("mock.>", {
    callback: (_, request) => void request.respond(JSON.stringify(answers.shift())),
  })
  const info = await readStreamInfo({ ...log.connection, jetStreamApi: "mock" }, log.stream)
  expect(info?.config.name).toBe(log.stream)
})

it("keeps each of several overlapping updates, and lets only one writer read at a time", async () => {
  await using log = await makeLog(server)
  const readers: Array<string> = []
  const write = (key: string) =>
    updateStream(log.connection, log.stream, ({ metadata }) => {
      readers.push(key)
      return { metadata: { ...metadata, [key]: "1" } }
    })
  await Promise.all([
    write("a"),
    write("b"),
    updateStream(log.connection, log.stream, () => ({ max_bytes: 2 ** 21 })),
  ])
  const info = await readStreamInfo(log.connection, log.stream)
  expect(info?.config).toMatchObject({ max_bytes: 2 ** 21, metadata: { a: "1", b: "1" } })
  expect(readers.join("")).toMatch(/^(aabb|bbaa)$/)
})

it("never puts an older roster back, and needs no permission for the lock", async () => {
  await using log = await makeLog(server)
  await using narrow = await loginAs("narrow")
  for (const epoch of [3, 2]) {
    const roster = { ...initialRoster([ReplicaId("r0")]), epoch: Epoch(epoch) }
    await writeRosterToStreamMetadata(narrow, log, { roster, since: epoch })
  }
  expect(await readRosterFromStreamMetadata(narrow, log)).toMatchObject({ epoch: 3 })
})
