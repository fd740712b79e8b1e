import { writeFileSync } from "node:fs"
import { Socket } from "node:net"
import type { Writable } from "node:stream"

const loss = new AbortController()
let failure: Error | undefined

/** Aborts when stdout or stderr takes no more. The process goes on, so that no change stops halfway. */
export const outputLost: AbortSignal = loss.signal

/** Ends a listing that nobody receives. {@link flushOutput} decides whether that is a failure. */
export class OutputLost extends Error {}

/** Notes every failed write to stdout and stderr, whichever code makes it. */
export function watchOutput(): void {
  for (const stream of [process.stdout, process.stderr]) {
    completeShortWrites(stream)
    stream.on("error", (error: NodeJS.ErrnoException) => {
      if (error.code !== "EPIPE" && error.code !== "ECONNRESET") failure ??= error
      loss.abort()
    })
  }
}

/** Resolves with the error that has cut the output. A reader that has left, as `head` does, is no error. */
export async function flushOutput(): Promise<Error | undefined> {
  for (const stream of [process.stdout, process.stderr]) await new Promise((done) => stream.write("", done))
  await new Promise(setImmediate) // a stream emits its error after the callbacks
  return failure
}

/** Node's stream for a file reports success if the disk has taken only a part of a chunk. */
function completeShortWrites(stream: Writable & { readonly fd: number }): void {
  if (stream instanceof Socket) return
  // oxlint-disable-next-line no-underscore-dangle -- the name is Node's
  stream._write = (chunk: Uint8Array, _encoding, done): void => {
    try {
      writeFileSync(stream.fd, chunk)
    } catch (cause) {
      return done(cause as Error) // as node:fs throws
    }
    done()
  }
}
