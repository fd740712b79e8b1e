import { setTimeout as sleep } from "node:timers/promises"
import { serveGateway } from "@lockstep/gateway"

// A closed gateway with one caller. Arguments: the servers, and the token's hash. Prints its port when it is ready.
const [servers = "", tokenHash = ""] = process.argv.slice(2)
const { url, port } = await serveGateway({
  connect: { servers, limits: { deadlineMs: 3_600_000 } },
  callers: [{ name: "bench", tokenHashes: [tokenHash], requestsPerSecond: 10_000_000 }],
  port: 0,
})
while (!(await fetch(`${url}/readyz`)).ok) await sleep(50)
process.stdout.write(`${port}\n`)
