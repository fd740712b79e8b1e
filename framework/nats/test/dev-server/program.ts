import { isMainThread, Worker } from "node:worker_threads"
import { startServer } from "../../src/dev-server/server.ts"

// A program with a server of its own, which a test ends. It says where that is, and handles SIGTERM itself if it is told to, by ending later. Or a thread
// of it has the server, and is terminated, while the program goes on.
if (isMainThread && process.argv[2] === "in-a-thread") {
  const thread = new Worker(new URL(import.meta.url))
  setInterval(() => undefined, 1000)
  process.once("SIGUSR2", () => {
    void thread.terminate().then(() => process.stdout.write("terminated\n"))
  })
} else {
  const server = await startServer()
  if (process.argv[2] === "handles")
    process.once("SIGTERM", () => {
      process.stdout.write("draining\n")
      setTimeout(() => process.exit(7), 300)
    })
  process.stdout.write(`${server.url}\n`)
}
