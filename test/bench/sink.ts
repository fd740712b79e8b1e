import { createServer } from "node:http"
import type { AddressInfo } from "node:net"

/** Discards exported telemetry. Runs in its own process, so that its cost is not counted as the caller's. */
const http = createServer((request, response) => {
  request
    .resume()
    .on("end", () => response.writeHead(200, { "content-type": "application/x-protobuf" }).end())
})
http.listen(0, "127.0.0.1", () => {
  const { port } = http.address() as AddressInfo // a TCP server
  process.stdout.write(`http://127.0.0.1:${port}\n`)
})
