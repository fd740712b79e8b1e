import { spawn } from "node:child_process"
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { inspect } from "node:util"
import { type ConnectionOptions, generateKeyFileText, openConnection } from "@lockstep/nats"
import { describe, expect, it } from "vitest"
import { checkRoom } from "../src/deployment/room.ts"
import { startClosed } from "./closed.ts"

const LONG_TIMEOUT = { timeout: 30_000 }

/** Tries to connect. Returns "in" on success, otherwise the error as it would be printed. */
function attempt(options: ConnectionOptions): Promise<string> {
  return openConnection(options).then(
    (connection) => connection.close().then(() => "in"),
    (error: unknown) => inspect(error, { depth: 9 }),
  )
}

describe("a server configured from a manifest", { timeout: 60_000 }, () => {
  it("rejects clients without a valid key and TLS, and no error leaks a secret", async () => {
    await using closed = await startClosed()
    const { keyFile, ...nobody } = closed.as("caller-shop")
    const [key, stranger] = [readFileSync(keyFile, "utf8"), generateKeyFileText()]
    expect(await attempt({ ...nobody, key: `\uFEFF${key.replaceAll("\n", "\r\n")}` })).toBe("in")
    for (const [options, expected] of [
      [{}, "Authorization"],
      [{ key: stranger }, "Authorization"],
      [{ key, tls: {} }, "tls.caFile"],
      [{ key: key.slice(0, 57) }, "no valid NATS user seed"],
      [{ key: key.slice(0, -5) }, "credential in the key file is corrupt"],
      [{ keyFile: key.slice(0, 58) }, "not the file's contents"],
      [{ key, tls: { caFile: keyFile } }, "not in PEM format"],
      [{ key: stranger, user: "shop" }, "Set only one of them"],
      [{ key, keyFile }, "Set only one of them"],
    ] as const) {
      const said = await attempt({ ...nobody, ...options })
      expect(said).toContain(expected)
      for (const secret of [key, stranger]) expect(said).not.toContain(secret.slice(4, 24))
    }
  })

  it("can require a client certificate, which the replica program supports", async () => {
    await using closed = await startClosed({
      edit: (config) => config.replace('"timeout"', '"verify": true, "timeout"'),
    })
    const [{ project }, r0] = [closed, closed.as("replica-r0")]
    const tls = {
      ...r0.tls,
      certFile: project.path("keys/server-n0.pem"),
      keyFile: project.path("keys/server-n0.key"),
    }
    expect(await attempt(r0)).toContain("tls.certFile")
    expect(await attempt({ ...r0, tls })).toBe("in")
    const service = join(import.meta.dirname, "../../../services/replica")
    const env = {
      LOCKSTEP_SERVERS: r0.servers.join(),
      LOCKSTEP_REPLICA: "r0",
      LOCKSTEP_MODULE: join(service, "test/actors.mjs"),
      LOCKSTEP_DATA_DIR: closed.project.path("r0"),
      LOCKSTEP_KEY_FILE: r0.keyFile,
      LOCKSTEP_TLS_CA_FILE: tls.caFile,
      LOCKSTEP_TLS_CERT_FILE: tls.certFile,
      LOCKSTEP_TLS_KEY_FILE: tls.keyFile,
    }
    const replica = spawn(process.execPath, [join(service, "dist/main.js")], { env })
    let log = ""
    for (const stream of [replica.stdout, replica.stderr])
      stream.on("data", (chunk) => (log += String(chunk)))
    try {
      await expect.poll(() => log, LONG_TIMEOUT).toMatch(/"group-waits"|"failed"/)
    } finally {
      replica.kill()
    }
    expect(log).toContain("UnknownGroup") // proves that the login succeeded
    expect(log).not.toMatch(/SU[A-Z2-7]{56}|PRIVATE KEY/)
  })

  it("reloads a rotated key and certificate without a disconnect, and rejects a retired key", async () => {
    await using closed = await startClosed()
    const { keyFile, ...nobody } = closed.as("caller-shop")
    const old = { ...nobody, key: readFileSync(keyFile, "utf8") }
    await using shop = await openConnection(closed.as("caller-shop"))
    await using office = await openConnection(closed.as("caller-office"))
    const reconnected: Array<string> = []
    shop.onReconnect(() => reconnected.push("shop"))
    office.onReconnect(() => reconnected.push("office"))
    await closed.reload({ rotate: "n0" })
    await closed.reload({ rotate: "shop" })
    await expect.poll(() => attempt(closed.as("caller-shop")), LONG_TIMEOUT).toBe("in")
    await Promise.all([shop.flush(), office.flush()])
    expect([await attempt(old), reconnected]).toEqual(["in", []])
    await closed.reload({ retire: "shop" })
    await expect.poll(() => attempt(old), LONG_TIMEOUT).toContain("Authorization")
    await expect.poll(() => reconnected, LONG_TIMEOUT).toEqual(["shop"]) // with the new key from its file
    await Promise.all([shop.flush(), office.flush()])
  })

  it("makes a restore refuse to replace a group whose logs the operator may not delete", async () => {
    await using closed = await startClosed()
    await using connection = await openConnection(closed.as("operator"))
    await expect(checkRoom(connection, [{ _tag: "Delete", stream: "LOG_other_0" }])).rejects.toMatchObject({
      kind: "refused",
      next: expect.stringContaining("reload the servers"),
    })
  })

  it.each([
    [
      "replica-r0",
      "publish",
      "answer.main.r1.shop.c cmd.main.0.client.c $JS.API.STREAM.PURGE.LOG_main_0 ask.main.0.r1",
    ],
    [
      "caller-shop",
      "publish",
      "answer.main.r0.shop.c cmd.main.0.operator peer.main.0.r0 $JS.API.CONSUMER.CREATE.a.b",
    ],
    ["replica-r0", "publish", "$JS.API.STREAM.DELETE.LOG_main_0"],
    ["operator", "publish", "answer.main.r0.shop.c cmd.main.0.replica.r0 $JS.API.STREAM.DELETE.LOG_other_0"],
    [
      "caller-shop",
      "subscribe",
      "answer.main.*.office.* answer.main.r0.*.* _INBOX.replica-r0.> _INBOX.> cmd.>",
    ],
  ] as const)("does not let %s %s %s", async (holder, verb, list) => {
    await using closed = await startClosed()
    const forbidden: Array<string> = []
    await using connection = await openConnection(closed.as(holder), (_, subject) => forbidden.push(subject))
    for (const subject of list.split(" ")) connection.nats[verb](subject)
    await expect.poll(() => forbidden.join(" "), LONG_TIMEOUT).toBe(list)
  })
})
