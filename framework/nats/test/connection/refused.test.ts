import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { basename, join } from "node:path"
import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { expect, it } from "vitest"
import { Login } from "../../src/auth/login.ts"
import { openConnection } from "../../src/connection/connection.ts"
import { remedyFor } from "../../src/connection/rejection.ts"
import { createGroup } from "../../src/group/group.ts"
import { startServer } from "../../src/dev-server/server.ts"
import { openLogTail } from "../../src/log/tail.ts"

it("a connection recovers after its login was rejected repeatedly", { timeout: 60_000 }, async () => {
  const storeDir = mkdtempSync(join(tmpdir(), "lockstep-refused-"))
  const users = (password: string) => `authorization { users: [{ user: u, password: ${password} }] }`
  const before = await startServer({ storeDir, config: users("right") })
  const port = Number(new URL(before.url).port)
  const connection = await openConnection({ servers: before.url, name: "x", user: "u", password: "right" })
  await before.stop()
  // This server does not have the right credentials yet.
  const refusing = await startServer({ storeDir, port, config: users("other") })
  let times = 0
  for await (const { type } of connection.nats.status()) if (type === "error" && ++times === 3) break
  await refusing.stop()
  await using _ = await startServer({ storeDir, port, config: users("right") })
  await expect
    .poll(() => connection.nats.isClosed() || connection.flush().then(() => "back"), { timeout: 10_000 })
    .toBe("back")
  await connection.close()
  rmSync(storeDir, { recursive: true, force: true })
})

it("a connection reports that the server's certificate has expired", { timeout: 60_000 }, async () => {
  await using before = await startServer()
  const port = Number(new URL(before.url).port)
  await using connection = await openConnection({ servers: before.url, name: "x" })
  await before.kill()
  const folder = mkdtempSync(join(tmpdir(), "lockstep-refused-"))
  writeFileSync(join(folder, "expired.pem"), EXPIRED)
  const file = JSON.stringify(join(folder, "expired.pem"))
  const server = await startServer({ port, config: `tls { cert_file: ${file}, key_file: ${file} }` })
  await expect
    .poll(() => connection.refusal, { timeout: 10_000 })
    .toMatch(/^cannot connect to the NATS servers: .*certificate/)
  await expect(openConnection({ servers: server.url, name: "x" })).rejects.toThrow(
    /certificate.*NODE_EXTRA_CA_CERTS/,
  )
  await server.stop()
  rmSync(folder, { recursive: true, force: true })
})

it("a tls:// address never connects in plain text", async () => {
  await using server = await startServer()
  const servers = server.url.replace("nats:", "tls:")
  await expect(openConnection({ servers, name: "x" })).rejects.toThrow(/does not support 'tls'.*Enable TLS/)
})

it("an error does not repeat the password in an address", async () => {
  await using server = await startServer()
  await server.stop()
  const servers = server.url.replace("//", "//u:sesame@")
  const error = await openConnection({ servers, name: "x" }).catch((cause: unknown) => cause)
  expect(error).toMatchObject({ servers: server.url, message: expect.not.stringContaining("sesame") })
})

it.each([
  ["ERR_TLS_CERT_ALTNAME_INVALID", "a name or an address that the server's certificate lists"],
  ["ERR_SSL_TLSV1_ALERT_UNKNOWN_CA", "a CA that the server trusts"],
  ["ERR_OSSL_X509_KEY_VALUES_MISMATCH", "`tls.keyFile` must be the key of `tls.certFile`"],
])("the remedy for %s names its cause", (code, remedy) => {
  expect(remedyFor(Object.assign(new Error("certificate"), { code }), new Login({}))).toContain(remedy)
})

/** A throwaway key and certificate. The certificate's validity ends before it begins. */
const EXPIRED = `-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgLr7h8BwdG4BrH/WS
RUqwOii2oSWl8apJ+5ugJjuxVdOhRANCAASk0ZU18O65tOG9haTeWh9W2EEH14rx
MhV53udE6sSDvE10/pHATmBKNpNyP1XNGaoO+ZZWF5v04RbCihxo53PV
-----END PRIVATE KEY-----
-----BEGIN CERTIFICATE-----
MIIBIjCByQIUWC8NVZCzx1onZx6GF1pXNTEvjI8wCgYIKoZIzj0EAwIwFDESMBAG
A1UEAwwJbG9jYWxob3N0MB4XDTI2MTIyMTIxMjI1NVoXDTI2MTIyMDIxMjI1NVow
FDESMBAGA1UEAwwJbG9jYWxob3N0MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE
pNGVNfDuubThvYWk3lofVthBB9eK8TIVed7nROrEg7xNdP6RwE5gSjaTcj9VzRmq
DvmWVheb9OEWwoocaOdz1TAKBggqhkjOPQQDAgNIADBFAiBCD+gJpQtD3zp/S1Ah
mxZQfK25Ks8NQQjnBRGZYjAfRwIhAIczeJhi7z72/Rc6nrSjslUa/Owr+2nyBzDJ
VOJtelcZ
-----END CERTIFICATE-----
`

it("a log reader is notified when its password is revoked", { timeout: 60_000 }, async () => {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-refused-"))
  const give = (password: string): void =>
    writeFileSync(join(folder, "users.conf"), `authorization { users: [{ user: u, password: ${password} }] }`)
  give("old")
  const configFile = join(folder, "nats.conf")
  // The server reads a copy of this file, in a sibling folder.
  writeFileSync(
    configFile,
    `jetstream { store_dir: $NATS_STORE }\ninclude "../${basename(folder)}/users.conf"`,
  )
  await using server = await startServer({ configFile })
  const given = { servers: server.url, name: "x", user: "u" }
  await using connection = await openConnection({ ...given, password: "old" })
  const group = GroupName("g")
  await createGroup(connection, {
    group,
    replicas: [ReplicaId("r0")],
    partitions: 1,
    checkpointEveryBatches: 1000,
    log: { copies: 1, maxBytes: 1024 ** 2, maxEntryBytes: 64 * 1024 },
    environment: "development",
    accept: [],
  })
  const told: Array<string> = []
  const tail = openLogTail(
    connection,
    { group, partition: Partition(0), from: () => 1 },
    {
      onLogInfo: () => undefined,
      onAttached: () => told.push("attached"),
      onUnavailable: (detail) => told.push(detail),
      onEntries: () => undefined,
    },
  )
  await expect.poll(() => told, { timeout: 10_000 }).toEqual(["attached"])
  give("new")
  process.kill(server.pid, "SIGHUP")
  const refused = /^the NATS servers rejected this user's credentials: .*Authorization Violation/i
  await expect.poll(() => told.at(-1), { timeout: 20_000 }).toMatch(refused)
  await expect(openConnection({ ...given, password: "old" })).rejects.toThrow(/Check `user` and `password`/)
  tail.close()
  rmSync(folder, { recursive: true, force: true })
})
