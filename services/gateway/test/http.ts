import { once } from "node:events"
import { connect } from "node:net"
import { expect } from "vitest"

/** Returns the body of a problem, after checking the parts that all problems have. */
export async function problemOf(pending: Response | Promise<Response>): Promise<Record<string, unknown>> {
  const response = await pending
  const text = await response.text()
  expect([response.headers.get("content-type"), text]).toEqual(["application/problem+json", text])
  const problem: Record<string, unknown> = JSON.parse(text)
  expect(problem).toMatchObject({ status: response.status, tookEffect: expect.any(String) })
  return problem
}

/** Returns the JSON of a 200 response. */
export async function resultOf(pending: Response | Promise<Response>): Promise<unknown> {
  const response = await pending
  const text = await response.text()
  expect([response.status, text]).toEqual([200, text])
  return JSON.parse(text)
}

/** Sends bytes that `fetch` would change or refuse. Returns the first response, and does not end the request. */
export async function sendRaw(port: number, ...lines: ReadonlyArray<string>): Promise<string> {
  const socket = connect(port, "127.0.0.1")
  try {
    socket.write(lines.join("\r\n"))
    const [chunk] = await once(socket, "data")
    return String(chunk)
  } finally {
    socket.destroy()
  }
}

/** Yields the fields of each server-sent event. A comment is the field `""`. */
export async function* eventsOf({ body }: Response): AsyncGenerator<Record<string, string>, undefined> {
  let text = ""
  for await (const chunk of body?.pipeThrough(new TextDecoderStream()) ?? []) {
    const blocks = (text + chunk).split("\n\n")
    text = blocks.pop() ?? ""
    for (const block of blocks)
      yield Object.fromEntries(block.split("\n").map((line) => /^(.*?): (.*)$/.exec(line)?.slice(1) ?? []))
  }
}
