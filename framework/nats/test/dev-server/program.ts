import { isMainThread, Worker } from "node:worker_threads"
import { startServer } from "../../src/dev-server/server.ts"

// Test program that starts a server and prints its URL. With "handles", it handles SIGTERM itself and exits
// after a delay; "handles-early" registers that handler before it starts the server. With "in-a-thread", a
// worker thread owns the server, and SIGUSR2 terminates only that thread.
if (isMainThread && process.argv[2] === "in-a-thread") {
  const thread = new Worker(new URL(import.meta.url))
  setInterval(() => undefined, 1000)
  process.once("SIGUSR2", () => {
    void thread.terminate().then(() => process.stdout.write("terminated\n"))
  })
} else {
  if (process.argv[2] === "handles-early") process.once("SIGTERM", drain)
  const server = await startServer()
  if (process.argv[2] === "handles") process.once("SIGTERM", drain)
  process.stdout.write(`${server.url}\n`)
}

function drain(): void {
  process.stdout.write("draining\n")
  setTimeout(() => process.exit(7), 300)
}
